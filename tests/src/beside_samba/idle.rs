//! The CPU time that nodes use without clients.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::time::Duration;

use anyhow::anyhow;
use tokio::time::{Instant, sleep};

use crate::cluster::TestCluster;

/// How long the nodes are watched.
const SAMPLE_DURATION: Duration = Duration::from_secs(10);

/// Watches all nodes. Returns a sentence with the share of a core that each one has used.
pub async fn measure(cluster: &TestCluster, leader: u64) -> anyhow::Result<String> {
    let times = || {
        let of_node = |node| {
            let pid = cluster.process(node)?.pid;
            thread_times(pid).map_err(|error| anyhow!("process {pid}: {error}"))
        };
        cluster.nodes().map(of_node).collect::<anyhow::Result<Vec<_>>>()
    };
    let before = times()?;
    let started_at = Instant::now();
    sleep(SAMPLE_DURATION).await;
    let after = times()?;
    let elapsed = started_at.elapsed();
    let share = |(node, (before, after)): (u64, (&ThreadTimes, &ThreadTimes))| {
        let used = after.iter().map(|(thread, time)| {
            time.saturating_sub(before.get(thread).copied().unwrap_or_default())
        });
        let percent = used.sum::<Duration>().as_secs_f64() / elapsed.as_secs_f64() * 100.0;
        format!("{percent:.2} %{}", if node == leader { " (leader)" } else { "" })
    };
    let shares: Vec<String> = cluster.nodes().zip(before.iter().zip(&after)).map(share).collect();
    Ok(format!("Without clients, the nodes use {} of a core.", shares.join(", ")))
}

/// CPU time by thread id. The sum for a process is known only in steps of 10 ms.
type ThreadTimes = BTreeMap<OsString, Duration>;

fn thread_times(pid: u32) -> io::Result<ThreadTimes> {
    let mut times = ThreadTimes::new();
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let thread = thread?;
        // A thread may have ended meanwhile.
        let Ok(stat) = fs::read_to_string(thread.path().join("schedstat")) else { continue };
        let nanos = stat.split(' ').next().and_then(|nanos| nanos.parse().ok());
        let nanos = nanos.ok_or_else(|| io::Error::other(format!("schedstat is \"{stat}\"")))?;
        times.insert(thread.file_name(), Duration::from_nanos(nanos));
    }
    Ok(times)
}
