//! Keeps this node's keytab file equal to the unexpired keys in the replicated state, and the Kerberos library informed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::command::Keytab;
use holdfast_host::folder::{NodeFolder, with_path, write_whole};
use tracing::{error, info, warn};

use crate::Node;
use crate::auth::{SystemKerberos, keytab};

/// How often the replicated state is compared. Until then, a node that has not seen a new key refuses its tickets.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Follows the cluster's membership in a domain.
pub struct DomainKeeper {
    node: Arc<Node>,
    kerberos: Arc<SystemKerberos>,
    folder: NodeFolder,
    /// The keytab in the folder; none: there is no file. The outer value is `None` until that is known.
    written: Option<Option<Keytab>>,
    /// The trouble that was logged last.
    told: Option<String>,
}

impl DomainKeeper {
    /// A keeper that has done nothing yet.
    pub fn new(node: Arc<Node>, kerberos: Arc<SystemKerberos>, folder: NodeFolder) -> DomainKeeper {
        DomainKeeper { node, kerberos, folder, written: None, told: None }
    }

    /// Follows until the task is aborted.
    pub async fn run(mut self) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            self.follow();
        }
    }

    /// Writes or removes the file if the valid keys differ from it. Both are rare, and the file is small.
    pub fn follow(&mut self) {
        match self.update(self.node.clock.wall()) {
            Ok(()) => self.told = None,
            Err(error) => {
                let why = error.to_string();
                self.kerberos.close(&why);
                self.written = None;
                if self.told.as_ref() != Some(&why) {
                    error!(%error, "cannot store the keytab: this node offers no Kerberos");
                    self.told = Some(why);
                }
            }
        }
    }

    /// `now` is the time since 1970.
    fn update(&mut self, now: Duration) -> io::Result<()> {
        let state = self.node.cluster.state();
        let wanted = state.domain().map(|domain| keytab::valid_file(&domain.keytab.0, now));
        let wanted = wanted.transpose().map_err(io::Error::other)?.map(Keytab);
        if self.written.as_ref() != Some(&wanted) {
            self.write(wanted.as_ref())?;
            self.written = Some(wanted);
        }
        Ok(())
    }

    fn write(&self, keytab: Option<&Keytab>) -> io::Result<()> {
        let path = self.folder.keytab();
        let Some(keytab) = keytab else {
            self.kerberos.close("this node has no keytab");
            return match std::fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    Err(with_path(&path, &error))
                }
                _ => Ok(()),
            };
        };
        write_whole(&path, &keytab.0, 0o600).map_err(|error| with_path(&path, &error))?;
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

    use holdfast_cluster::command::{Command, DomainSettings};

    use super::*;
    use crate::auth::keytab::OldKeys;
    use crate::testing;
    use crate::testing::keytabs::{DAY, key, keytab};

    #[tokio::test]
    async fn a_replaced_key_leaves_the_file_without_another_handover() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let old = keytab(&[key(1, 1)]);
        let new = keytab(&[key(2, 2)]);
        let stored = keytab::hand_over(&old, &new, OldKeys::KeepForAWeek, 50 * DAY).unwrap();
        let settings = DomainSettings { keytab: Keytab(stored), ..DomainSettings::default() };
        cluster.apply(Command::SetDomain { settings: Some(settings) });
        let scratch = tempfile::tempdir().unwrap();
        let folder = NodeFolder::at(scratch.path().to_owned());
        let mut keeper = DomainKeeper::new(node, Arc::default(), folder.clone());

        keeper.update(56 * DAY).unwrap();
        assert_eq!(std::fs::read(folder.keytab()).unwrap(), keytab(&[key(2, 2), key(1, 1)]));
        keeper.update(57 * DAY).unwrap();
        assert_eq!(std::fs::read(folder.keytab()).unwrap(), new);
    }
}
