//! Listings of a large directory.

use tokio::time::Instant;

use super::client::{create_request, with_close};
use super::load::{for_each_index, repeat_for};
use super::measurement::{BenchContext, ClientSet, MeasurementError, MeasurementResult};
use crate::work_directory;

/// Files that each client creates at the same time.
const QUEUE_DEPTH: usize = 4;

/// Lists a directory from beginning to end, with all attributes of its files.
pub async fn list(bench: &BenchContext, clients: &ClientSet) -> MeasurementResult {
    bench.progress.activity("creating files");
    let path = bench.directory.path("list");
    work_directory::create(&clients[0], path.clone()).await?;
    let shared = clients.clone();
    let parent = path.clone();
    for_each_index(
        bench.file_count,
        Some(&bench.stop),
        clients.len() * QUEUE_DEPTH,
        move |worker, number| {
            let clients = shared.clone();
            let request = create_request(format!("{parent}\\a file with number {number}"));
            async move {
                clients[worker / QUEUE_DEPTH]
                    .request_compound(&with_close(request))
                    .await
                    .map(|_| ())
            }
        },
    )
    .await?;
    let listed = work_directory::list(&clients[0], path.clone()).await?.len();
    if listed != bench.file_count {
        return Err(MeasurementError::Failed(format!(
            "a directory of {} files is listed with {listed}",
            bench.file_count
        )));
    }
    bench.progress.activity("listing");
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let path = path.clone();
        async move {
            let started_at = Instant::now();
            work_directory::list(&clients[worker], path).await?;
            Ok(started_at.elapsed())
        }
    };
    Ok(repeat_for(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}
