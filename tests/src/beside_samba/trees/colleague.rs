//! A second person who watches the share and works elsewhere in it during a measurement.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::clients::{ShareEndpoint, TreeStep};
use super::shape::TreeDirectory;
use super::windows_copy::WindowsCopyClient;
use crate::random::SeededRandom;

const PAUSE: Duration = Duration::from_millis(500);
const DIRECTORY: &str = "colleague";

pub struct Colleague {
    stop: oneshot::Sender<()>,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Colleague {
    /// Watches the whole share. Saves a file in a directory of its own, lists it, reads it and deletes it, again and again.
    pub async fn start(
        share: &ShareEndpoint,
        mut random: SeededRandom,
    ) -> anyhow::Result<Colleague> {
        let watcher = WindowsCopyClient::log_on(share, random.fork()).await?;
        let mut client = WindowsCopyClient::log_on(share, random).await?;
        let (stop, mut stopped) = oneshot::channel();
        let work = async move {
            let directory = TreeDirectory::with_one_file();
            // Also ends if the sender is dropped after a failure.
            while stopped.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
                for step in TreeStep::ALL {
                    client.work_on(step, None, DIRECTORY, &directory).await?;
                    sleep(PAUSE).await;
                }
            }
            client.log_off().await
        };
        let task = tokio::spawn(async move {
            tokio::select! {
                result = watcher.watch_share() => result?,
                result = work => result?,
            }
            watcher.log_off().await
        });
        Ok(Colleague { stop, task })
    }

    /// Fails if one of the colleague's requests has failed.
    pub async fn stop(self) -> anyhow::Result<()> {
        drop(self.stop);
        self.task.await?
    }
}
