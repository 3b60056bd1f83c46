//! The file in which `holdfast setup` and `holdfast join` record their plan and their progress.

use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::{fmt, io};

use anyhow::{Context, anyhow, bail};
use holdfast_cli::cluster::next_steps::is_unit_installed;
use holdfast_cluster::raft::ParcelId;
use holdfast_maintenance::tunnel::TunnelOffer;
use holdfast_system::files::{with_path, write_atomically};
use holdfast_system::input::SizeLimit;
use holdfast_terminal::CommandResult;
use holdfast_terminal::node_selector::DEFAULT_CONFIG_FILE;
use serde::{Deserialize, Serialize};

use super::choices::SetupChoices;
use super::plan::{ClusterPlan, PlannedHost};

const DIRECTORY: &str = "/etc/holdfast";
const RECORD_FILE: &str = "/etc/holdfast/setup.json";

/// Keeps a second command on this host from using the record at the same time.
pub struct SetupLock {
    _directory: File,
}

impl SetupLock {
    /// # Errors
    /// This is not root, the package is missing, or another command has the lock.
    pub fn acquire() -> anyhow::Result<SetupLock> {
        if !rustix::process::geteuid().is_root() {
            bail!("this writes to {DIRECTORY} and starts a service: run it as root");
        }
        if !is_unit_installed() {
            bail!(
                "there is no holdfast.service. Install the package, or see \"systemd unit\" in docs/setup.md"
            );
        }
        let directory =
            File::open(DIRECTORY).map_err(|error| with_path(Path::new(DIRECTORY), &error))?;
        match directory.try_lock() {
            Ok(()) => Ok(SetupLock { _directory: directory }),
            Err(TryLockError::WouldBlock) => {
                bail!("`holdfast setup`, `join` or `invite` is running on this host already")
            }
            Err(TryLockError::Error(error)) => Err(with_path(Path::new(DIRECTORY), &error).into()),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeOrigin {
    /// The first node, with the options of its command.
    Setup(Box<SetupChoices>),
    /// Another node, with the id of the parcel that its token has fetched.
    Token(ParcelId),
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SetupRecord {
    pub plan: ClusterPlan,
    pub node: u64,
    pub origin: NodeOrigin,
    /// The bytes of the certificate parcel that a token has fetched, until it is installed. Contains the node's key.
    pub certificate: Option<Vec<u8>>,
    /// The console's key and certificate that a token has fetched, until they are installed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_identity: Option<String>,
    /// The tunnel that the inviting server has offered, until this host is installed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tunnel_offer: Option<TunnelOffer>,
    /// The inviting server has this host's answer to that offer, which is the link in the plan.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paired: bool,
    /// The disk that the administrator has given up for a new mirror.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    /// The node does not found the cluster, but waits until `holdfast invite` adds it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub joins_later: bool,
    /// The configuration, certificate and data directory are complete. From then on the node may have voted, so none of them is
    /// ever made anew.
    pub is_installed: bool,
}

impl SetupRecord {
    pub fn for_first_node(plan: ClusterPlan, choices: SetupChoices) -> SetupRecord {
        let node = plan.first_host.node;
        let origin = NodeOrigin::Setup(Box::new(choices));
        SetupRecord {
            plan,
            node,
            origin,
            certificate: None,
            console_identity: None,
            tunnel_offer: None,
            is_paired: false,
            disk: None,
            joins_later: false,
            is_installed: false,
        }
    }

    pub fn load(_lock: &SetupLock) -> anyhow::Result<Option<SetupRecord>> {
        let file = match File::open(RECORD_FILE) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(|error| anyhow!("{RECORD_FILE}: {error}"))?,
        };
        let text = holdfast_system::input::read_text(file, SizeLimit::CONFIGURATION);
        let text = text.map_err(|error| anyhow!("{RECORD_FILE}: {error}"))?;
        serde_json::from_str(&text).map(Some).map_err(|error| {
            anyhow!("{RECORD_FILE} is damaged: {error}. If no node has run on this host, remove the file")
        })
    }

    pub fn save(&self, _lock: &SetupLock) -> CommandResult {
        let saved = write_atomically(Path::new(RECORD_FILE), &serde_json::to_vec(self)?, 0o600);
        saved.map_err(|error| anyhow!("{RECORD_FILE}: {error}"))
    }

    pub fn mark_installed(&mut self, lock: &SetupLock) -> CommandResult {
        self.certificate = None;
        self.console_identity = None;
        self.tunnel_offer = None;
        self.is_installed = true;
        self.save(lock)
    }

    pub fn remove(_lock: &SetupLock) -> CommandResult {
        fs::remove_file(RECORD_FILE).map_err(|error| anyhow!("{RECORD_FILE}: {error}"))
    }

    pub fn host(&self) -> anyhow::Result<&PlannedHost> {
        let own = self.plan.hosts().find(|host| host.node == self.node);
        own.with_context(|| format!("{RECORD_FILE} is damaged: its plan has no node {}", self.node))
    }

    pub fn serves_clients(&self) -> bool {
        self.host().is_ok_and(|host| !host.is_arbiter)
    }

    /// What an administrator does who wants other settings than those of this record.
    pub fn way_to_change(&self) -> String {
        let start_over = "To begin again, see \"Start over\" in docs/first-cluster.md";
        if self.is_installed {
            return format!(
                "To change a setting, edit {DEFAULT_CONFIG_FILE}. If the host has lost its data directory, see \"Replace the disk of \
                 a data directory\" in docs/hosts.md. {start_over}"
            );
        }
        start_over.to_owned()
    }
}

impl fmt::Display for SetupRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} of the cluster {}", self.node, self.plan.name)
    }
}
