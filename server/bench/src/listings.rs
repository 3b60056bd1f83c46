//! Listings of a large directory.

use tokio::time::Instant;

use super::client::{and_close, creating};
use super::folder;
use super::load::{each, repeat};
use super::measurement::{Bench, Clients, Measured, NoFigures};

/// Files that each client creates at the same time.
const DEPTH: usize = 4;

/// Lists a directory from beginning to end, with all attributes of its files.
pub async fn list(bench: &Bench, clients: &Clients) -> Measured {
    bench.progress.doing("creating files");
    let path = bench.folder.path("list");
    folder::create(&clients[0], path.clone()).await?;
    let shared = clients.clone();
    let parent = path.clone();
    each(bench.files, Some(&bench.stop), clients.len() * DEPTH, move |worker, number| {
        let clients = shared.clone();
        let request = creating(format!("{parent}\\a file with number {number}"));
        async move { clients[worker / DEPTH].ask_compound(&and_close(request)).await.map(|_| ()) }
    })
    .await?;
    let listed = folder::list(&clients[0], path.clone()).await?.len();
    if listed != bench.files {
        return Err(NoFigures::Failed(format!(
            "a directory of {} files is listed with {listed}",
            bench.files
        )));
    }
    bench.progress.doing("listing");
    let shared = clients.clone();
    let operation = move |worker: usize| {
        let clients = shared.clone();
        let path = path.clone();
        async move {
            let begun = Instant::now();
            folder::list(&clients[worker], path).await?;
            Ok(begun.elapsed())
        }
    };
    Ok(repeat(bench.duration, &bench.stop, clients.len(), operation).await?.into())
}
