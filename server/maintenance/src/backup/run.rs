//! `holdfast backup run`: makes one copy, proves it if that is due, and records the result for the status.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_admin::pb;
use holdfast_system::program::Program;
use holdfast_system::schedule::is_due;
use holdfast_system::size::format_bytes;
use holdfast_terminal::plural::pluralize;
use holdfast_terminal::{CommandResult, block_on};
use holdfast_vfs::local::restore::ObjectMetadata;
use zeroize::Zeroizing;

use super::address::TargetAddress;
use super::context::{BackupContext, BackupVolume, now_micros};
use super::copies::CopySummary;
use super::gap::Gap;
use super::manifest::{Description, FORMAT_VERSION, Manifest};
use super::proof::prove;
use super::restic::writer::ResticWriter;
use super::send::sender::SiteWriter;
use super::settings::{BackupSettings, SettingsDirectory};
use super::source_tree::{self, SourceTree, TreeKind};
use super::target::{CopyWriter, Damage};
use crate::local_node::{connect, read_status};
use crate::volume_job::served_epoch;

/// The record travels with every contact between two nodes, so it names only the first gaps.
const RECORDED_GAPS_MAX: usize = 3;

#[derive(Args)]
pub struct RunBackupArguments {
    /// Rely on nothing that the target has: read and send all files, and repair a damaged repository. Implies --prove
    #[arg(long)]
    full: bool,
    /// Read a sample of the copy back and compare it, even if that is not due
    #[arg(long)]
    prove: bool,
    #[command(flatten)]
    volume: BackupVolume,
}

pub fn run(arguments: &RunBackupArguments) -> CommandResult {
    let context = arguments.volume.open()?;
    let _lock = context.volume.lock()?;
    let record = context.latest_record();
    let directory = SettingsDirectory::open(&context);
    let opened = directory.and_then(|directory| Ok((directory.required_settings()?, directory)));
    let (settings, directory) =
        opened.map_err(|error| record_failure(&context, record.clone(), error))?;
    let _shared_lock = directory.lock()?;
    let record = pb::Backup {
        has_protected_settings: directory.is_protected,
        ..settings.applied_to(record)
    };
    let mut job = CopyJob { arguments, context: &context, settings: &settings, record };
    let (copied, removed) =
        (job.run(&directory), source_tree::remove_snapshots(&context.volume.root));
    let target = copied.map_err(|error| record_failure(&context, job.record.clone(), error))?;

    // The proof counts before the pruning, which can take hours.
    context.record(job.record.clone())?;
    let cleaned = removed.and_then(|()| target.prune());
    job.record.cleanup_failure =
        cleaned.as_ref().err().map(ToString::to_string).unwrap_or_default();
    context.record(job.record.clone())?;
    let pb::Backup { damage, proof_failure, .. } = &job.record;
    if !damage.is_empty() {
        bail!(
            "the target is damaged: {damage}. Check its disks, and run `holdfast backup run --full`"
        );
    }
    if !proof_failure.is_empty() {
        bail!("the copy cannot be read back: {proof_failure}");
    }
    cleaned
}

/// A host that has lost the volume fails for that reason, and the next owner's result counts.
fn record_failure(
    context: &BackupContext<'_>,
    record: pb::Backup,
    error: anyhow::Error,
) -> anyhow::Error {
    let status = block_on(async { Ok(read_status(&context.config).await?) });
    let epoch =
        status.ok().and_then(|status| served_epoch(&context.config, &status, context.volume.id));
    if record.is_scheduled()
        && epoch == Some(context.volume.epoch)
        && let Err(unrecorded) = context.record(pb::Backup { failure: error.to_string(), ..record })
    {
        return anyhow!("{error}. The status will not show that: {unrecorded}");
    }
    error
}

struct CopyJob<'a> {
    arguments: &'a RunBackupArguments,
    context: &'a BackupContext<'a>,
    settings: &'a BackupSettings,
    record: pb::Backup,
}

impl<'a> CopyJob<'a> {
    fn run(
        &mut self,
        directory: &'a SettingsDirectory,
    ) -> anyhow::Result<Box<dyn CopyWriter + 'a>> {
        let context = self.context;
        let started_micros = now_micros();
        source_tree::remove_snapshots(&context.volume.root)?;
        let mut target: Box<dyn CopyWriter> = match &self.settings.target {
            TargetAddress::Site(host) => Box::new(SiteWriter::new(context, host, directory)?),
            TargetAddress::Restic(_) => {
                Box::new(ResticWriter::new(context, self.settings, directory)?)
            }
        };
        // Comes first, so that a target that is away costs no snapshot.
        target.prepare(self.arguments.full)?;

        let (export, shares) = block_on(async {
            let mut client = connect(&context.config).await?;
            Ok((Zeroizing::new(client.export_settings().await?), client.shares().await?))
        })?;
        let settings = encrypt(&export, &self.settings.recipient)?;
        let mut tree = SourceTree::take(context, &shares)?;
        let manifest = describe(context, &tree, settings.len())?;
        let mut description = Description { manifest, settings };
        let copy = target.store(&mut tree, &mut description, &|manifest| {
            self.warn_of_unrecorded_gaps(manifest)
        })?;
        let duration = Duration::from_micros(now_micros().saturating_sub(started_micros));
        self.report(&copy, &description.manifest, duration)?;
        // The copy counts before its proof, which can take minutes.
        context.record(self.record.clone())?;
        self.prove_if_due(&*target, &copy, &tree);
        Ok(target)
    }

    /// The job may be killed after the target has committed the copy, and before its gaps are recorded.
    fn warn_of_unrecorded_gaps(&self, manifest: &Manifest) -> CommandResult {
        if manifest.gap_count == 0 && self.record.gap_count == 0 {
            return Ok(());
        }
        let failure =
            "the last attempt has not ended, so it is unknown what its copy lacks".to_owned();
        self.context.record(pb::Backup { failure, ..self.record.clone() })
    }

    fn report(
        &mut self,
        copy: &CopySummary,
        manifest: &Manifest,
        duration: Duration,
    ) -> CommandResult {
        let sent_bytes = copy.added_bytes.unwrap_or_default();
        let state = match manifest.gap_count {
            0 => "is complete".to_owned(),
            count => format!("lacks {}", pluralize(count, "item")),
        };
        let seconds = duration.as_secs_f64();
        println!(
            "The copy {} {state}: {} sent in {seconds:.1} s.",
            copy.name,
            format_bytes(sent_bytes)
        );
        manifest.print_gaps("");
        self.context.record_gaps(manifest)?;
        self.record.copied_micros = manifest.taken_micros;
        self.record.sent_bytes = sent_bytes;
        self.record.duration_millis = duration.as_millis() as u64;
        self.record.is_live = manifest.is_live;
        self.record.gap_count = manifest.gap_count;
        self.record.gaps =
            manifest.gaps.iter().take(RECORDED_GAPS_MAX).map(Gap::describe).collect();
        Ok(())
    }

    /// Another sample may miss the damage that one has found, so only a full copy ends that finding.
    fn prove_if_due(&mut self, target: &dyn CopyWriter, copy: &CopySummary, tree: &SourceTree) {
        let RunBackupArguments { full, prove: is_asked, .. } = self.arguments;
        let record = &mut self.record;
        let last = Duration::from_micros(record.proved_micros);
        let interval = Duration::from_secs(self.settings.proof_interval_seconds);
        let is_due = is_due(last, interval, Duration::from_micros(now_micros()));
        if !(is_due || *full || *is_asked || !record.proof_failure.is_empty()) {
            return;
        }
        record.proof_failure.clear();
        match prove(target, copy, tree) {
            Ok(_) if !record.damage.is_empty() && !full => {}
            Ok(count) => {
                println!(
                    "The copy is proved: {} read back and found equal.",
                    pluralize(count, "file")
                );
                record.damage.clear();
                record.proved_micros = now_micros();
                record.proved_files = count;
            }
            Err(error) if error.is::<Damage>() => record.damage = error.to_string(),
            Err(error) => record.proof_failure = error.to_string(),
        }
    }
}

fn encrypt(settings: &str, recipient: &str) -> anyhow::Result<Vec<u8>> {
    let age = Program::confined("age", "age", &["--encrypt", "--recipient", recipient])?;
    Ok(age.spawn("age", Stdio::piped(), Stdio::piped())?.exchange(settings.as_bytes())?)
}

fn describe(
    context: &BackupContext<'_>,
    tree: &SourceTree,
    settings_bytes: usize,
) -> anyhow::Result<Manifest> {
    let account = context.node_account();
    Ok(Manifest {
        version: FORMAT_VERSION,
        cluster_name: context.status.cluster_name.clone(),
        volume: context.volume.id,
        taken_micros: tree.taken_micros,
        node_user: account.user_id(),
        node_group: account.group_id(),
        settings_bytes: settings_bytes as u64,
        parts: tree.parts.clone(),
        root: Some(ObjectMetadata::read(&File::open(&tree.root)?)?),
        is_live: tree.kind == TreeKind::Live,
        size_bytes: Some(tree.survey.size_bytes),
        added_bytes: None,
        gap_count: 0,
        gaps: Vec::new(),
        distant_times: tree.survey.distant_times.clone(),
    })
}
