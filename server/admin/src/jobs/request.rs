//! What the node knows about each kind of job: its share, whether it changes anything, and its words in the audit log.

use crate::audit::AdminAction;
use crate::pb;
use crate::pb::job_request::Kind;
use crate::pb::restore_job::Source;

const ID_DIGITS: usize = 16;

impl pb::JobRequest {
    pub fn new(volume: u64, kind: Kind) -> pb::JobRequest {
        pb::JobRequest { volume, kind: Some(kind), ..pb::JobRequest::default() }
    }

    /// `random` must differ from job to job.
    pub fn with_id(self, random: u64) -> pb::JobRequest {
        pb::JobRequest { id: format!("{random:0ID_DIGITS$x}"), ..self }
    }

    /// A valid id can be part of a file's name.
    pub fn has_valid_id(&self) -> bool {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        self.id.len() == ID_DIGITS && self.id.bytes().all(is_digit)
    }

    /// False for dry runs and for jobs that only read.
    pub fn is_change(&self) -> bool {
        !self.dry_run && self.audit_action().is_some()
    }

    pub(super) fn share(&self) -> Option<&str> {
        match self.kind.as_ref()? {
            Kind::Restore(job) => Some(&job.share),
            Kind::Browse(job) => Some(&job.share),
            Kind::ConvertShare(name) => Some(name),
            Kind::MeasureFolders(job) => Some(&job.share),
            Kind::UndoRestore(_)
            | Kind::DeleteReplaced(_)
            | Kind::ListReplaced(_)
            | Kind::MeasureSpace(_)
            | Kind::ListBackups(_) => None,
        }
    }

    /// None for the kinds that only read.
    pub(super) fn audit_action(&self) -> Option<AdminAction> {
        let (event, detail) = match self.kind.as_ref()? {
            Kind::Restore(job) => ("restore", describe_restore(job)),
            Kind::ConvertShare(name) => ("convert share", name.clone()),
            Kind::UndoRestore(name) => ("undo restore", name.clone()),
            Kind::DeleteReplaced(name) => ("delete replaced files", name.clone()),
            Kind::ListReplaced(_)
            | Kind::Browse(_)
            | Kind::MeasureSpace(_)
            | Kind::MeasureFolders(_)
            | Kind::ListBackups(_) => return None,
        };
        Some(AdminAction::new(event, detail).target(format!("volume {}", self.volume)))
    }
}

impl pb::Job {
    pub(crate) fn unavailable(failure: String) -> pb::Job {
        pb::Job { state: pb::job::State::Unavailable.into(), failure, ..pb::Job::default() }
    }
}

fn describe_restore(job: &pb::RestoreJob) -> String {
    let names = [&job.share, &job.user, &job.path].map(String::as_str);
    let subject = Vec::from_iter(names.into_iter().filter(|name| !name.is_empty())).join("/");
    let source = match &job.source {
        Some(Source::Snapshot(name)) => format!(" from snapshot {name}"),
        Some(Source::Backup(name)) => format!(" from backup {name}"),
        None => String::new(),
    };
    format!("{subject}{source}{}", if job.beside { ", under a new name" } else { "" })
}
