//! Keeps this node's keytab file equal to the unexpired keys in the replicated state, and passes it
//! to the Kerberos library.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_auth::{SystemKerberos, keytab};
use holdfast_cluster::command::Keytab;
use holdfast_host::data_directory::DataDirectory;
use holdfast_system::files::{with_path, write_atomically};
use tracing::{error, info, warn};

use crate::Node;

/// How often the replicated state is compared. Until then, a node that has not seen a new key
/// refuses its tickets.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// State of the keytab file in the data directory.
#[derive(PartialEq)]
enum KeytabFile {
    /// Before the first update, and after a failed one.
    Unknown,
    Absent,
    Written(Keytab),
}

/// Follows the cluster's membership in a domain.
pub struct DomainKeeper {
    node: Arc<Node>,
    kerberos: Arc<SystemKerberos>,
    data_directory: DataDirectory,
    file: KeytabFile,
    /// The error that was logged last, so that it is not repeated at every poll.
    last_logged_error: Option<String>,
}

impl DomainKeeper {
    /// A keeper that has done nothing yet.
    pub fn new(
        node: Arc<Node>,
        kerberos: Arc<SystemKerberos>,
        data_directory: DataDirectory,
    ) -> DomainKeeper {
        DomainKeeper {
            node,
            kerberos,
            data_directory,
            file: KeytabFile::Unknown,
            last_logged_error: None,
        }
    }

    /// Updates the keytab periodically, until the task is aborted.
    pub async fn run(mut self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.sync_keytab();
        }
    }

    /// Writes or removes the file if the valid keys differ from it. Both are rare, and the file is
    /// small.
    pub fn sync_keytab(&mut self) {
        match self.update(self.node.clock.wall()) {
            Ok(()) => self.last_logged_error = None,
            Err(error) => {
                let why = error.to_string();
                self.kerberos.disable(&why);
                self.file = KeytabFile::Unknown;
                if self.last_logged_error.as_ref() != Some(&why) {
                    error!(%error, "cannot store the keytab: this node offers no Kerberos");
                    self.last_logged_error = Some(why);
                }
            }
        }
    }

    /// `now` is the time since 1970.
    fn update(&mut self, now: Duration) -> io::Result<()> {
        let state = self.node.cluster.state();
        let desired = state.domain().map(|domain| keytab::valid_file(&domain.keytab.0, now));
        let desired = desired.transpose().map_err(io::Error::other)?.map(Keytab);
        let desired_file = desired.clone().map_or(KeytabFile::Absent, KeytabFile::Written);
        if self.file != desired_file {
            self.write(desired.as_ref())?;
            self.file = desired_file;
        }
        Ok(())
    }

    fn write(&self, keytab: Option<&Keytab>) -> io::Result<()> {
        let path = self.data_directory.keytab();
        let Some(keytab) = keytab else {
            self.kerberos.disable("this node has no keytab");
            return match std::fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    Err(with_path(&path, &error))
                }
                _ => Ok(()),
            };
        };
        write_atomically(&path, &keytab.0, 0o600).map_err(|error| with_path(&path, &error))?;
        match self.kerberos.set_keytab(&path) {
            Ok(()) => info!(keytab = %path.display(), "clients can log on with Kerberos"),
            // The file is right, so that trying again would not help.
            Err(why) => warn!(%why, "this node offers no Kerberos"),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_auth::keytab::OldKeyPolicy;
    use holdfast_auth::test_keytabs::{DAY, key, keytab};
    use holdfast_cluster::command::{ClusterCommand, Command, DomainSettings};

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_replaced_key_leaves_the_file_without_another_handover() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let old = keytab(&[key(1, 1)]);
        let new = keytab(&[key(2, 2)]);
        let stored = keytab::hand_over(&old, &new, OldKeyPolicy::KeepForAWeek, 50 * DAY).unwrap();
        let settings = DomainSettings { keytab: Keytab(stored), ..DomainSettings::default() };
        cluster.apply(Command::Cluster(ClusterCommand::SetDomain { settings: Some(settings) }));
        let scratch = tempfile::tempdir().unwrap();
        let data_directory = DataDirectory::at(scratch.path().to_owned());
        let mut keeper = DomainKeeper::new(node, Arc::default(), data_directory.clone());

        keeper.update(56 * DAY).unwrap();
        assert_eq!(
            std::fs::read(data_directory.keytab()).unwrap(),
            keytab(&[key(2, 2), key(1, 1)])
        );
        keeper.update(57 * DAY).unwrap();
        assert_eq!(std::fs::read(data_directory.keytab()).unwrap(), new);
    }
}
