//! Tests whether a disk really makes synced data stable, and how long a sync takes.
//!
//! What clients are promised was synced to a log or a volume. A disk that acknowledges a sync from
//! a volatile cache loses both in a power cut, and only its speed reveals that. A slow disk delays
//! every create, lock and close, and finally makes leaders lose their leadership.

use std::io;
use std::time::Duration;

use holdfast_cluster::disk::Disk;
use holdfast_node::ports::Clock;
use holdfast_system::duration::format_millis;

use super::finding::DoctorFinding;

/// Number of bytes that one sync covers.
const BLOCK: usize = 4096;
/// Number of blocks in the test file. They are overwritten in turn, as a log reuses its segments.
const BLOCKS: u64 = 256;
/// Maximum number of syncs, and maximum time for them.
const SYNCS_MAX: usize = 200;
const TIME_MAX: Duration = Duration::from_secs(3);
/// With fewer syncs, p99 would mean nothing.
const SYNCS_MIN: usize = 8;
const NAME: &str = "doctor-sync";

/// No storage makes data stable faster: the fastest disks with capacitors take about twice as long.
const SYNC_DURATION_MIN: Duration = Duration::from_micros(10);
/// No disk flushes a volatile write cache faster.
const FLUSH_MIN: Duration = Duration::from_micros(80);
/// With slower syncs, clients notice the delay of every create and lock.
const SLOW: Duration = Duration::from_millis(20);

/// Measured duration of syncs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncMeasurement {
    /// Duration of each sync of 4 KiB, shortest first.
    pub syncs: Vec<Duration>,
}

impl SyncMeasurement {
    /// The duration that `permille` of a thousand syncs do not exceed; zero if there are none.
    pub fn permille(&self, permille: usize) -> Duration {
        let at = (self.syncs.len().saturating_sub(1) * permille).div_ceil(1000);
        self.syncs.get(at).copied().unwrap_or_default()
    }
}

/// Properties of the disk and the cluster that the measurement is evaluated against.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SyncLimits {
    /// The block device reports a volatile cache.
    pub volatile_cache: bool,
    /// If a sync of the log takes longer, its leader hands leadership over. None for a volume.
    pub election: Option<Duration>,
}

/// Writes and syncs a test file, then removes it. Blocks if the disk blocks.
///
/// # Errors
/// Errors of the disk.
pub async fn probe(disk: &dyn Disk, clock: &dyn Clock) -> io::Result<SyncMeasurement> {
    let file = disk.create(NAME).await?;
    let measured = async {
        file.set_len(BLOCK as u64 * BLOCKS).await?;
        file.sync_data().await?;
        let started_at = clock.boot();
        let mut syncs = Vec::with_capacity(SYNCS_MAX);
        while syncs.len() < SYNCS_MAX {
            let number = syncs.len() as u64;
            let block = [number as u8 ^ 0x5a; BLOCK];
            file.write_at(number % BLOCKS * BLOCK as u64, &block).await?;
            let before = clock.boot();
            file.sync_data().await?;
            let after = clock.boot();
            syncs.push(after.saturating_sub(before));
            if after.saturating_sub(started_at) > TIME_MAX && syncs.len() >= SYNCS_MIN {
                break;
            }
        }
        io::Result::Ok(syncs)
    };
    let measured = measured.await;
    let removed = disk.remove(NAME).await;
    let mut syncs = measured?;
    removed?;
    syncs.sort_unstable();
    Ok(SyncMeasurement { syncs })
}

/// Evaluates a disk's syncs. `subject` names it, such as "log" or "volume 1".
pub fn evaluate(
    subject: &str,
    measurement: &SyncMeasurement,
    limits: &SyncLimits,
) -> DoctorFinding {
    let median = measurement.permille(500);
    let p99 = measurement.permille(990);
    let finding = DoctorFinding::ok(
        format!("{subject}: sync"),
        format!(
            "median {}, p99 {}, {} of 4 KiB",
            format_millis(median),
            format_millis(p99),
            measurement.syncs.len()
        ),
    );
    const CACHE_REMEDY: &str = "make the disk, its controller or its hypervisor carry out flushes (no \
        cache=unsafe, no nobarrier, no libeatmydata), or use a write cache that survives \
        a power cut";
    if median < SYNC_DURATION_MIN {
        return finding.fail(
            "no disk syncs this fast: syncs are answered from memory, and a power cut loses data \
             that clients believe to be stored",
            CACHE_REMEDY,
        );
    }
    if limits.volatile_cache && median < FLUSH_MIN {
        return finding.warn(
            "the disk reports a volatile write cache, but syncs faster than such disks can: it may \
             ignore flushes, and a power cut would then lose data that clients believe \
             to be stored",
            CACHE_REMEDY,
        );
    }
    if let Some(election) = limits.election
        && p99 > election
    {
        return finding.fail(
            format!(
                "one sync in a hundred takes longer than the election timeout ({}): a node with \
                 this disk cannot stay leader",
                format_millis(election)
            ),
            "put the data directory on a faster disk, or on one that nothing else uses",
        );
    }
    if median > SLOW {
        return finding.warn(
            "syncs are slow, and every open, lock and synced write waits for one",
            "use a disk whose write cache survives a power cut, and let nothing else sync to it",
        );
    }
    if limits.election.is_some_and(|election| p99 > election / 2) {
        return finding.warn(
            "the slowest syncs take more than half of the election timeout: the node may lose \
             leadership",
            "find out what else writes to this disk",
        );
    }
    finding
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use async_trait::async_trait;
    use holdfast_cluster::disk::DiskFile;

    use super::super::finding::Severity;
    use super::*;

    const LOG: SyncLimits =
        SyncLimits { volatile_cache: false, election: Some(Duration::from_millis(500)) };
    const VOLATILE: SyncLimits = SyncLimits { volatile_cache: true, ..LOG };

    fn level(micros: &[u64], limits: SyncLimits) -> Severity {
        let syncs = micros.iter().copied().map(Duration::from_micros).collect();
        evaluate("log", &SyncMeasurement { syncs }, &limits).level
    }

    #[test]
    fn figures_are_judged() {
        assert_eq!(level(&[3_900; 200], LOG), Severity::Ok);
        assert_eq!(level(&[30; 200], LOG), Severity::Ok, "a disk with capacitors");
        assert_eq!(level(&[30; 200], VOLATILE), Severity::Warn, "which it says it has not");
        assert_eq!(level(&[2; 200], LOG), Severity::Fail);
        assert_eq!(level(&[25_000; 100], LOG), Severity::Warn);
        let mut stalling = vec![4_000; 96];
        stalling.extend([300_000; 4]);
        assert_eq!(level(&stalling, LOG), Severity::Warn);
        stalling[96..].fill(600_000);
        assert_eq!(level(&stalling, LOG), Severity::Fail);
        assert_eq!(level(&stalling, SyncLimits { election: None, ..LOG }), Severity::Ok);
    }

    #[test]
    fn percentiles_of_sync_times_are_right() {
        let syncs = (1..=100).map(Duration::from_millis).collect();
        let measurement = SyncMeasurement { syncs };
        assert_eq!(measurement.permille(500), Duration::from_millis(51));
        assert_eq!(measurement.permille(990), Duration::from_millis(100));
        assert_eq!(SyncMeasurement { syncs: Vec::new() }.permille(990), Duration::ZERO);
    }

    /// A disk whose syncs take a given time, by a clock of its own.
    struct DiskModel {
        now: AtomicU64,
        sync: Duration,
        fails: bool,
        files: AtomicU64,
    }

    impl DiskModel {
        fn new(sync: Duration) -> Arc<DiskModel> {
            let now = AtomicU64::new(1_000_000_000);
            Arc::new(DiskModel { now, sync, fails: false, files: AtomicU64::new(0) })
        }
    }

    struct ModelDisk(Arc<DiskModel>);

    impl Clock for DiskModel {
        fn boot(&self) -> Duration {
            Duration::from_nanos(self.now.load(Ordering::Relaxed))
        }

        fn wall(&self) -> Duration {
            self.boot()
        }
    }

    #[async_trait]
    impl Disk for ModelDisk {
        async fn list(&self) -> io::Result<Vec<String>> {
            Ok(Vec::new())
        }

        async fn open(&self, _name: &str) -> io::Result<Arc<dyn DiskFile>> {
            Err(io::ErrorKind::NotFound.into())
        }

        async fn create(&self, _name: &str) -> io::Result<Arc<dyn DiskFile>> {
            self.0.files.fetch_add(1, Ordering::Relaxed);
            Ok(Arc::new(ModelDisk(Arc::clone(&self.0))))
        }

        async fn rename(&self, _from: &str, _to: &str) -> io::Result<()> {
            Ok(())
        }

        async fn remove(&self, _name: &str) -> io::Result<()> {
            self.0.files.fetch_sub(1, Ordering::Relaxed);
            Ok(())
        }

        async fn sync_dir(&self) -> io::Result<()> {
            Ok(())
        }

        async fn free_bytes(&self) -> io::Result<u64> {
            Ok(1 << 40)
        }

        fn is_blocking(&self) -> bool {
            false
        }
    }

    #[async_trait]
    impl DiskFile for ModelDisk {
        async fn read_at(&self, _offset: u64, _length: usize) -> io::Result<Vec<u8>> {
            Ok(Vec::new())
        }

        async fn write_at(&self, _offset: u64, _bytes: &[u8]) -> io::Result<()> {
            // Time for copying into the page cache.
            self.0.now.fetch_add(2_000, Ordering::Relaxed);
            Ok(())
        }

        async fn sync_data(&self) -> io::Result<()> {
            if self.0.fails {
                return Err(io::Error::other("medium error"));
            }
            self.0.now.fetch_add(self.0.sync.as_nanos() as u64, Ordering::Relaxed);
            Ok(())
        }

        async fn set_len(&self, _length: u64) -> io::Result<()> {
            Ok(())
        }

        async fn length(&self) -> io::Result<u64> {
            Ok(0)
        }
    }

    async fn level_of(sync: Duration) -> (Severity, usize) {
        let model = DiskModel::new(sync);
        let measurement = probe(&ModelDisk(Arc::clone(&model)), &*model).await.unwrap();
        assert_eq!(model.files.load(Ordering::Relaxed), 0, "it leaves nothing behind");
        (evaluate("log", &measurement, &LOG).level, measurement.syncs.len())
    }

    #[tokio::test]
    async fn disks_that_skip_or_delay_syncs_are_found() {
        assert_eq!(level_of(Duration::from_millis(4)).await, (Severity::Ok, SYNCS_MAX));
        assert_eq!(level_of(Duration::from_nanos(300)).await, (Severity::Fail, SYNCS_MAX));
        assert_eq!(level_of(Duration::from_millis(600)).await, (Severity::Fail, SYNCS_MIN));
        let failing = DiskModel::new(Duration::ZERO);
        let failing = Arc::new(DiskModel { fails: true, ..Arc::into_inner(failing).unwrap() });
        assert!(probe(&ModelDisk(Arc::clone(&failing)), &*failing).await.is_err());
        assert_eq!(failing.files.load(Ordering::Relaxed), 0, "not even then");
    }
}
