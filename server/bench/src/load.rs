//! Repeats an operation with many workers for some time, and measures it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_terminal::stop_signal::StopToken;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::client::RequestError;
use super::latencies::LatencyHistogram;

/// The latencies of all operations, and the time that they took together.
pub struct LoadResult {
    pub latencies: LatencyHistogram,
    pub elapsed: Duration,
}

/// Repeats `operation` for `duration`, at least once on each worker. An operation gets its worker's
/// index and returns its latency, which may exclude preparations.
///
/// # Errors
/// The first failed operation. The other workers finish their current operation first.
pub async fn repeat_for<F, Fut>(
    duration: Duration,
    stop: &StopToken,
    workers: usize,
    operation: F,
) -> Result<LoadResult, RequestError>
where
    F: Fn(usize) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<Duration, RequestError>> + Send,
{
    let started_at = Instant::now();
    let latencies = Arc::<Mutex<LatencyHistogram>>::default();
    let has_failed = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for worker in 0..workers {
        let operation = operation.clone();
        let stop = stop.clone();
        let latencies = latencies.clone();
        let has_failed = has_failed.clone();
        tasks.spawn(async move {
            loop {
                match operation(worker).await {
                    Ok(latency) => latencies.lock().record(latency),
                    Err(error) => {
                        has_failed.store(true, Ordering::Relaxed);
                        return Err(error);
                    }
                }
                let is_over = started_at.elapsed() >= duration || stop.is_requested();
                if is_over || has_failed.load(Ordering::Relaxed) {
                    return Ok(());
                }
            }
        });
    }
    join_workers(tasks).await?;
    let latencies = std::mem::take(&mut *latencies.lock());
    Ok(LoadResult { latencies, elapsed: started_at.elapsed() })
}

/// Runs `operation` once for each number below `count`, with many workers. Ends early if `stop` is
/// requested.
pub async fn for_each_index<F, Fut>(
    count: usize,
    stop: Option<&StopToken>,
    workers: usize,
    operation: F,
) -> Result<(), RequestError>
where
    F: Fn(usize, usize) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<(), RequestError>> + Send,
{
    let next = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for worker in 0..workers.min(count) {
        let operation = operation.clone();
        let stop = stop.cloned();
        let next = next.clone();
        tasks.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed) as usize;
                if number >= count || stop.as_ref().is_some_and(StopToken::is_requested) {
                    return Ok(());
                }
                operation(worker, number).await?;
            }
        });
    }
    join_workers(tasks).await
}

/// Waits for all tasks, and returns the first error.
async fn join_workers(mut tasks: JoinSet<Result<(), RequestError>>) -> Result<(), RequestError> {
    let mut result = Ok(());
    while let Some(outcome) = tasks.join_next().await {
        // A task that panics is a defect of this program.
        result = result.and(outcome.expect("no task panics"));
    }
    result
}

#[cfg(test)]
mod tests {
    use holdfast_terminal::share_address::ServerAddress;

    use super::*;

    fn run<T>(work: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(work)
    }

    #[test]
    fn every_worker_works_even_after_a_stop() {
        run(async {
            let stop = StopToken::new();
            stop.request();
            let operation = |worker| async move { Ok(Duration::from_millis(worker as u64 + 1)) };
            let load = repeat_for(Duration::from_secs(60), &stop, 3, operation).await.unwrap();
            assert_eq!(load.latencies.count(), 3);
            assert!(load.latencies.percentile(100) > Duration::from_micros(2900));
        });
    }

    #[test]
    fn the_first_error_ends_all_workers() {
        run(async {
            let error = RequestError::ConnectionClosed(ServerAddress {
                host: "files".to_owned(),
                port: 445,
            });
            let failing = error.clone();
            let operation = move |worker| {
                let error = failing.clone();
                async move {
                    tokio::task::yield_now().await;
                    if worker == 1 { Err(error) } else { Ok(Duration::ZERO) }
                }
            };
            let outcome =
                repeat_for(Duration::from_secs(60), &StopToken::new(), 3, operation).await;
            assert_eq!(outcome.err(), Some(error));
        });
    }

    #[test]
    fn each_number_is_used_once() {
        run(async {
            let sum = Arc::new(AtomicU64::new(0));
            let shared = sum.clone();
            let operation = move |_, number| {
                let sum = shared.clone();
                async move {
                    sum.fetch_add(number as u64, Ordering::Relaxed);
                    Ok(())
                }
            };
            for_each_index(100, None, 7, operation).await.unwrap();
            assert_eq!(sum.load(Ordering::Relaxed), 4950);
        });
    }
}
