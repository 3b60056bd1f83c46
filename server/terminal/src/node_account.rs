//! The Unix account under which a node runs, for commands that root runs on its behalf.
//!
//! What root may do says nothing about the node, and what root creates the node cannot open.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fmt, io, panic, thread};

use anyhow::anyhow;
use holdfast_admin::directory_access;
pub use holdfast_admin::directory_access::{FULL_DIRECTORY_ACCESS, is_denied};
use holdfast_host::data_directory::DataDirectory;
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};

/// A node's user and groups.
pub struct NodeAccount {
    user: u32,
    group: u32,
    supplementary_groups: Vec<u32>,
}

impl NodeAccount {
    /// The account that has last run the node, and before its first start the owner of its data directory. A node may
    /// run as root in a directory of another user.
    pub fn of(directory: &DataDirectory) -> NodeAccount {
        // Every process of the node creates its socket anew. `cluster init` gives a new data directory the owner of
        // the directory above it.
        let owned = fs::symlink_metadata(directory.admin_socket())
            .ok()
            .or_else(|| directory.path().ancestors().find_map(|path| fs::metadata(path).ok()));
        let (user, group) = owned.as_ref().map_or((0, 0), |it: &Metadata| (it.uid(), it.gid()));
        let (group, supplementary_groups) = groups_of_running_node(directory, user)
            .or_else(|| groups_in_database(user))
            .unwrap_or((group, Vec::new()));
        NodeAccount { user, group, supplementary_groups }
    }

    pub fn root() -> NodeAccount {
        NodeAccount { user: 0, group: 0, supplementary_groups: Vec::new() }
    }

    pub fn user_id(&self) -> u32 {
        self.user
    }

    pub fn group_id(&self) -> u32 {
        self.group
    }

    /// True if this process runs as root, and the node does not.
    pub fn is_below_this_process(&self) -> bool {
        geteuid().is_root() && self.user != 0
    }

    /// Runs `work` with the node's ids if this process runs as root. Threads and programs that it starts have them,
    /// too. The calling thread keeps its own, so that the audit log still names the administrator.
    ///
    /// # Errors
    /// The ids cannot be changed, or `work` fails.
    pub fn run<T: Send>(
        &self,
        work: impl FnOnce() -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        if !self.is_below_this_process() {
            return work();
        }
        thread::scope(|scope| {
            let worker = scope.spawn(|| {
                self.switch_thread()
                    .map_err(|error| anyhow!("cannot act as user {self}: {error}"))?;
                work()
            });
            worker.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
        })
    }

    fn switch_thread(&self) -> io::Result<()> {
        let groups: Vec<Gid> =
            self.supplementary_groups.iter().copied().map(Gid::from_raw).collect();
        let user = Uid::from_raw(self.user);
        let group = Gid::from_raw(self.group);
        set_thread_groups(&groups)?;
        set_thread_res_gid(group, group, group)?;
        Ok(set_thread_res_uid(user, user, user)?)
    }

    /// What to do about a directory in which the node cannot create files.
    pub fn write_remedy(&self, directory: &Path) -> String {
        directory_access::write_remedy(self, directory)
    }
}

impl fmt::Display for NodeAccount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&directory_access::account_name(self.user))
    }
}

/// The groups of the node's process, which include those that only its unit gives it. None if no process of `user` has
/// the recorded id.
fn groups_of_running_node(directory: &DataDirectory, user: u32) -> Option<(u32, Vec<u32>)> {
    let pid = holdfast_system::input::read_text_file(
        &directory.pid_file(),
        holdfast_system::input::SizeLimit::ANSWER,
    );
    let pid: u32 = pid.ok()?.trim().parse().ok()?;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let ids = |key: &str| -> Option<Vec<u32>> {
        let line = status.lines().find_map(|line| line.strip_prefix(key))?;
        line.split_whitespace().map(|id| id.parse().ok()).collect()
    };
    if ids("Uid:")? != [user; 4] {
        return None;
    }
    Some((*ids("Gid:")?.first()?, ids("Groups:")?))
}

fn groups_in_database(user: u32) -> Option<(u32, Vec<u32>)> {
    let user = uzers::get_user_by_uid(user)?;
    Some((user.primary_group_id(), user.groups()?.iter().map(uzers::Group::gid).collect()))
}
