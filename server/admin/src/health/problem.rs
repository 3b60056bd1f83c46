//! A problem in words. The status, the console and notifications only arrange these.

/// The order in which administrators should look at problems. A cause comes before its symptoms.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Urgency {
    /// Other nodes refuse this one, which looks like a lost quorum.
    ExpiredCertificate,
    /// This node cannot take part in the cluster.
    Isolation,
    /// No node serves a moving volume.
    UnservedVolume,
    /// This node cannot serve clients, for a known reason.
    LocalFault,
    NotServing,
    FailedFence,
    /// Another node does not serve, or clients can do less than usual.
    Degradation,
    /// Clients notice nothing yet.
    Risk,
}

/// What a problem is about. Most topics have the number of a node or volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Topic {
    Cluster,
    /// A node does not run, or does not serve.
    Node(u64),
    Log(u64),
    Listener(u64),
    Certificate(u64),
    Authority,
    /// A node reports a problem with its own disk or fence.
    Trouble(u64),
    Network(u64),
    Fence(u64),
    Update(u64),
    Notifications(u64),
    Volume(u64),
    /// A moving volume lacks its owner or its standby.
    Ownership(u64),
    Snapshots(u64),
    Scrub(u64),
    Backup(u64),
    Address(String),
    Share(String),
}

impl Topic {
    pub fn node(&self) -> Option<u64> {
        use Topic::*;
        match *self {
            Node(node) | Log(node) | Listener(node) | Certificate(node) | Trouble(node)
            | Network(node) | Fence(node) | Update(node) | Notifications(node) => Some(node),
            _ => None,
        }
    }

    pub fn volume(&self) -> Option<u64> {
        use Topic::*;
        match *self {
            Volume(volume) | Ownership(volume) | Snapshots(volume) | Scrub(volume)
            | Backup(volume) => Some(volume),
            _ => None,
        }
    }
}

pub struct Problem {
    pub(super) urgency: Urgency,
    pub topic: Topic,
    /// The phrase for `findings` in JSON and for `status --check`. Monitoring systems match these.
    pub finding: String,
    /// Cause and remedy, in sentences.
    pub advice: String,
}

pub(super) fn with_full_stop(text: &str) -> String {
    let text = text.trim_end();
    if text.ends_with(['.', '?']) { text.to_owned() } else { format!("{text}.") }
}
