//! Reads and sets the limits of the projects of XFS, with `xfs_quota`. No path from the log reaches that program.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, bail};
use holdfast_system::program::Program;
use holdfast_terminal::CommandResult;
use holdfast_vfs::DirectoryQuota;

/// Far above the ids that administrators choose for /etc/projid.
const FIRST_PROJECT: u32 = 1_000_000_000;

/// True for a project that Holdfast has not made. 0 stands for none.
pub(super) fn is_foreign(project: u32) -> bool {
    (1..FIRST_PROJECT).contains(&project)
}

pub(super) struct ProjectQuotas {
    pub mount_point: PathBuf,
}

impl ProjectQuotas {
    fn run(&self, command: &str) -> anyhow::Result<String> {
        let arguments = ["-x", "-c", command, &self.mount_point.to_string_lossy()];
        let finished =
            Program::system("xfs_quota", "xfsprogs", &arguments)?.time_limit(None).finish()?;
        if !finished.status.success() {
            bail!("xfs_quota: {}", finished.message());
        }
        Ok(finished.stdout)
    }

    /// The projects with files or limits.
    fn list(&self) -> anyhow::Result<BTreeMap<u32, DirectoryQuota>> {
        Ok(self.run("report -p -b -i -n -N")?.lines().filter_map(parse_line).collect())
    }

    pub fn unused_project(&self) -> anyhow::Result<u32> {
        let known = self.list()?;
        (FIRST_PROJECT..u32::MAX)
            .find(|id| !known.contains_key(id))
            .context("no project id is left")
    }

    pub fn set_limit(&self, project: u32, limit: Option<u64>) -> CommandResult {
        let kibibytes = limit.unwrap_or(0).div_ceil(1024);
        // A soft limit would be the size that clients see, and would keep the hard one from being lowered.
        self.run(&format!("limit -p bsoft=0 bhard={kibibytes}k {project}")).map(drop)
    }
}

/// The quotas of all projects of one file system, which are read when the first one is needed.
#[derive(Default)]
pub(super) struct ProjectReport(Option<BTreeMap<u32, DirectoryQuota>>);

impl ProjectReport {
    pub fn quota(
        &mut self,
        quotas: &ProjectQuotas,
        project: u32,
    ) -> anyhow::Result<DirectoryQuota> {
        let known = match &mut self.0 {
            Some(known) => known,
            unread => unread.insert(quotas.list()?),
        };
        let unused =
            DirectoryQuota { limit: None, used: 0, is_counted: true, covers_nested: false };
        Ok(known.get(&project).copied().unwrap_or(unused))
    }
}

/// The columns are the id, and then in KiB the use, the soft limit and the hard limit.
fn parse_line(line: &str) -> Option<(u32, DirectoryQuota)> {
    let columns: Vec<&str> = line.split_whitespace().collect();
    let bytes = |index: usize| columns.get(index)?.parse::<u64>().ok()?.checked_mul(1024);
    let limit = Some(bytes(3)?).filter(|limit| *limit > 0);
    let project = columns.first()?.strip_prefix('#')?.parse().ok()?;
    Some((
        project,
        DirectoryQuota { limit, used: bytes(1)?, is_counted: true, covers_nested: false },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_gives_use_and_hard_limit_in_bytes() {
        let line = "#1000000000   2048   0   20480   00 [--------]   3   0   0   00 [--------]";
        let quota = DirectoryQuota {
            limit: Some(20 << 20),
            used: 2 << 20,
            is_counted: true,
            covers_nested: false,
        };
        assert_eq!(parse_line(line), Some((FIRST_PROJECT, quota)));
        assert_eq!(parse_line("#0 4 0 0 00 [--------]").unwrap().1.limit, None);
        assert_eq!(parse_line(""), None);
    }
}
