//! Reads copies from the other site. The cluster's key cannot, so this takes root's logon there, or a key to which the site has
//! lent its copies.

use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, anyhow, bail};
use holdfast_system::files::entry_names;
use holdfast_system::program::{Program, RunningProgram};
use holdfast_system::shell::shell_quote;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::local::{remove_orphans_of_subvolumes, subvolumes};

use super::lender::{ReadRequest, TAR_OPTIONS};
use super::receiver::{COPIES, REFUSAL};
use super::stream::{UNFINISHED, publish, start_receiving};
use crate::backup::copies::{CopySummary, is_copy_name};
use crate::backup::manifest::{Description, Manifest, Part};
use crate::backup::ssh::{self, RemoteHost};
use crate::backup::target::CopyReader;
use crate::backup::volume_root::{empty_volume, is_of_cluster};
use crate::state_directory::StateDirectory;
use crate::tree::copy::copy_content;

/// In the state directory. The key belongs to this host, so a loan to a new cluster gives the old one nothing.
const READER_KEY_FILE: &str = "reader-key";
pub const UPDATE_SITE: &str =
    "the other site has an earlier release of Holdfast. Update its package";

pub struct SiteReader {
    host: RemoteHost,
    /// The cluster's own logon, which can list the copies.
    lister: Option<RemoteHost>,
    /// As a word of a command.
    directory: String,
    /// The public half of this host's key. None if the user is not root.
    key: Option<String>,
}

impl SiteReader {
    pub fn for_administrator(
        destination: &str,
        directory: &str,
        state: &StateDirectory,
    ) -> anyhow::Result<SiteReader> {
        let host = RemoteHost::for_administrator(destination);
        let directory = shell_quote(directory).to_string();
        if !rustix::process::geteuid().is_root() {
            return Ok(SiteReader { host, lister: None, directory, key: None });
        }
        let borrower = SiteReader::borrowing(host.clone(), directory, state)?;
        match borrower.call(&ReadRequest::Copies) {
            Ok(_) => Ok(borrower),
            Err(refusal) => {
                // ssh may ask for root's password next.
                if io::stderr().is_terminal() {
                    eprintln!("{refusal}\nTrying your own logon.");
                }
                Ok(SiteReader { host, ..borrower })
            }
        }
    }

    pub fn for_cluster(host: RemoteHost, state: &StateDirectory) -> anyhow::Result<SiteReader> {
        let borrower = SiteReader::borrowing(host.clone(), "DIRECTORY".to_owned(), state)?;
        Ok(SiteReader { lister: Some(host), ..borrower })
    }

    fn borrowing(
        host: RemoteHost,
        directory: String,
        state: &StateDirectory,
    ) -> anyhow::Result<SiteReader> {
        state.create()?;
        let key = Some(ssh::public_key(state.path(), READER_KEY_FILE)?);
        let host = host.with_key(&std::path::absolute(state.path().join(READER_KEY_FILE))?);
        Ok(SiteReader { host, lister: None, directory, key })
    }

    fn command(&self) -> String {
        format!("holdfast backup read -- {}", self.directory)
    }

    fn call(&self, request: &ReadRequest) -> anyhow::Result<Vec<u8>> {
        self.host
            .call(&self.command(), &serde_json::to_vec(request)?)
            .map_err(|error| self.explain(error))
    }

    fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let text = error.to_string();
        match &self.key {
            Some(key) if text.contains("Permission denied") => anyhow!(
                "this host may not read the copies. Allow that for a day, as root at the other site, and repeat the command:\n  \
                 holdfast backup lend {} --key {key}",
                self.directory
            ),
            _ if text.contains("unrecognized subcommand") || text.contains(REFUSAL) => {
                anyhow!(UPDATE_SITE)
            }
            _ => error,
        }
    }

    fn transfer(
        &self,
        request: &ReadRequest,
        receiver: RunningProgram,
        activity: &str,
    ) -> CommandResult {
        let source = self.host.start(&self.command(), Stdio::piped(), Stdio::piped())?;
        let mut progress = ProgressPoller::without_limit();
        let source = source.feed(&serde_json::to_vec(request)?)?;
        Ok(source.pipe_to(receiver, |bytes| progress.report_bytes(activity, bytes)).map(drop)?)
    }

    /// Returns the path of the received subvolume.
    fn fetch_part(
        &self,
        copy: &CopySummary,
        part: &Part,
        progress: &Path,
    ) -> anyhow::Result<PathBuf> {
        let directory = progress.join(part.name.as_str());
        if !directory.exists() {
            println!("Fetching {}", part.subject());
            let unfinished = progress.join(UNFINISHED);
            subvolumes::delete(&unfinished)?;
            let request =
                ReadRequest::Subvolume { copy: copy.name.clone(), path: part.path.clone() };
            let activity = format!("fetching {}", part.subject());
            self.transfer(&request, start_receiving(&unfinished, Stdio::piped())?, &activity)?;
            publish(&unfinished, &directory)?;
        }
        let received = entry_names(&directory, &|_| false)?.pop().map(|name| directory.join(name));
        received.with_context(|| format!("the other site has sent nothing for {}", part.subject()))
    }
}

impl CopyReader for SiteReader {
    fn copies(&self) -> anyhow::Result<Vec<CopySummary>> {
        let reply = match &self.lister {
            Some(lister) => lister.call(COPIES, b"").map_err(|error| self.explain(error))?,
            None => self.call(&ReadRequest::Copies)?,
        };
        let mut copies: Vec<CopySummary> =
            serde_json::from_slice(&reply).context("the other site has sent no list of copies")?;
        copies.retain(|copy| is_copy_name(&copy.name));
        Ok(copies)
    }

    fn description(&self, copy: &CopySummary) -> anyhow::Result<Description> {
        Description::parse(&self.call(&ReadRequest::Description { copy: copy.name.clone() })?)
    }

    fn fetch_paths(&self, copy: &CopySummary, paths: &[String], into: &Path) -> CommandResult {
        // tar only warns of an attribute that it cannot set, which may be an ACL.
        let tar = Program::confined("tar", "tar", &["--extract", "--warning=no-timestamp"])?
            .args(TAR_OPTIONS);
        let tar = tar
            .current_dir(into)
            .spawn("tar", Stdio::piped(), Stdio::inherit())?
            .failing_at_warnings();
        self.transfer(
            &ReadRequest::Paths { copy: copy.name.clone(), paths: paths.to_vec() },
            tar,
            "fetching",
        )
    }

    fn fetch_volume(
        &self,
        copy: &CopySummary,
        manifest: &Manifest,
        volume: &Path,
        progress: &Path,
    ) -> CommandResult {
        if !subvolumes::is_subvolume(volume) {
            bail!(
                "a copy by `btrfs send` needs a volume that is the root of a btrfs or of one of its subvolumes"
            );
        }
        let sources = manifest.parts.iter().map(|part| self.fetch_part(copy, part, progress));
        let sources = sources.collect::<anyhow::Result<Vec<_>>>()?;
        empty_volume(volume)?;
        for (part, source) in manifest.parts.iter().zip(&sources) {
            match part.volume_path()? {
                // The root of a mounted file system cannot be replaced. Its files share their blocks with the fetched ones.
                path if path.is_root() => copy_content(source, volume, &is_of_cluster)?,
                path => subvolumes::graft(source, volume, &path)?,
            }
        }
        Ok(remove_orphans_of_subvolumes(volume)?)
    }
}
