//! Work on trees of files: real clients copy one into a share, walk it, read it and delete it.

mod clients;
mod colleague;
mod kernel_client;
mod shape;
mod table;
mod windows_copy;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::SHARES;
use super::samba::{SambaServer, SambaShare};
use crate::client::TestAccount;
use crate::cluster::TestCluster;
use crate::random::SeededRandom;
use clients::{ShareEndpoint, TreeClient, TreeJob, TreeStep, obscure_for_rclone};
use colleague::Colleague;
use shape::{TreeDirectory, TreeShape};
use table::{StepCost, TreeRow};

/// A node returns idle delegations within this time. Their entries belong to the step, and the next step begins without them.
const DELEGATION_LIFETIME: Duration = Duration::from_millis(3_200);
/// The position of the count of flush requests in a block device's file `stat`.
const FLUSHES_FIELD: usize = 15;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Company {
    Alone,
    /// Somebody else works in the share, through another node.
    Colleague,
    /// Each node has a client with a tree of its own.
    ClientOnEachNode,
}

pub struct TreeCase {
    pub title: &'static str,
    client: TreeClient,
    shape: TreeShape,
    company: Company,
}

pub fn all_cases() -> Vec<TreeCase> {
    use Company::{Alone, ClientOnEachNode, Colleague};
    use TreeClient::{Kernel, Rclone, Smbclient, WindowsCopy};
    use TreeShape::{Deep, Flat, Project};
    let case = |title, client, shape, company| TreeCase { title, client, shape, company };
    vec![
        case("tree, smbclient, alone", Smbclient, Project, Alone),
        case("tree, rclone, alone", Rclone, Project, Alone),
        case("tree, kernel, alone", Kernel, Project, Alone),
        case("tree, leases, alone", WindowsCopy, Project, Alone),
        case("tree, smbclient, colleague", Smbclient, Project, Colleague),
        case("tree, rclone, colleague", Rclone, Project, Colleague),
        case("tree, kernel, colleague", Kernel, Project, Colleague),
        case("tree, leases, colleague", WindowsCopy, Project, Colleague),
        case("deep tree, smbclient", Smbclient, Deep, Alone),
        case("flat tree, smbclient", Smbclient, Flat, Alone),
        case("three trees, smbclient", Smbclient, Project, ClientOnEachNode),
    ]
}

/// A share that is measured.
struct Contestant<'c> {
    /// The share at each of three nodes. Samba's are all the same.
    endpoints: Vec<ShareEndpoint>,
    cluster: Option<&'c TestCluster>,
}

impl<'c> Contestant<'c> {
    fn of_samba(samba: &SambaServer, share: SambaShare) -> Contestant<'c> {
        let endpoint = ShareEndpoint {
            address: samba.address,
            account: TestAccount { share: share.name(), ..SambaServer::account() },
            directory: samba.storage.join(share.name()),
        };
        Contestant { endpoints: vec![endpoint; 3], cluster: None }
    }

    fn of_cluster(cluster: &'c TestCluster, share: &str) -> Contestant<'c> {
        let endpoint = |node| ShareEndpoint {
            address: cluster.address(node),
            account: TestAccount { share: share.to_owned(), ..TestAccount::standard() },
            directory: cluster.volume().join(share),
        };
        Contestant { endpoints: cluster.nodes().map(endpoint).collect(), cluster: Some(cluster) }
    }

    async fn log_index(&self) -> anyhow::Result<Option<u64>> {
        let Some(cluster) = self.cluster else { return Ok(None) };
        Ok(Some(cluster.status(1).await.context("node 1 reports no status")?.applied))
    }
}

/// The servers and the settings of a comparison.
pub struct TreeComparison<'c> {
    pub samba: &'c SambaServer,
    pub cluster: &'c TestCluster,
    pub old_cluster: Option<&'c TestCluster>,
    pub rounds: u64,
    pub scale: u64,
}

/// The costs of one contestant: for each of [`TreeStep::ALL`], those of all rounds.
type CostsByStep = [Vec<StepCost>; 4];

impl TreeComparison<'_> {
    /// Prints the table. Returns the number of cases that have failed.
    pub async fn print_table(&self, cases: &[TreeCase]) -> usize {
        println!("\n{}", table::headings(self.old_cluster.is_some()));
        let mut failed = 0;
        for (number, case) in cases.iter().enumerate() {
            if let Err(reason) = self.print_rows(case, number).await {
                println!("| {} | failed: {reason} |", case.title);
                failed += 1;
            }
        }
        failed
    }

    async fn print_rows(&self, case: &TreeCase, number: usize) -> anyhow::Result<()> {
        let mut run = CaseRun::prepare(case, number, self.scale, self.cluster.directory())?;
        let asks_for_persistence = case.client == TreeClient::WindowsCopy;
        let syncing =
            if asks_for_persistence { SambaShare::Persistent } else { SambaShare::Stable };
        let peers = [SambaShare::Ordinary, syncing];
        let mut contestants = Vec::from(peers.map(|share| Contestant::of_samba(self.samba, share)));
        for cluster in [self.cluster].into_iter().chain(self.old_cluster) {
            contestants.extend(SHARES.map(|share| Contestant::of_cluster(cluster, share)));
        }
        let mut costs = vec![CostsByStep::default(); contestants.len()];
        for round in 0..self.rounds as usize {
            // The order rotates, because a measurement may pay for the writeback of the one before it.
            for position in (0..contestants.len()).map(|it| (it + round) % contestants.len()) {
                run.play_round(&contestants[position], &mut costs[position]).await?;
            }
        }
        let (samba, holdfast) = costs.split_at(peers.len());
        for (share, share_title) in ["other share", "default share"].into_iter().enumerate().rev() {
            for (position, step) in TreeStep::ALL.into_iter().enumerate() {
                let row = TreeRow {
                    title: format!("{}, {share_title}: {}", case.title, step.title()),
                    holdfast: &holdfast[share][position],
                    samba: &samba[0][position],
                    syncing_samba: (share == 1).then(|| &samba[1][position][..]),
                    old: holdfast.get(SHARES.len() + share).map(|old| &old[position][..]),
                };
                println!("{}", row.to_markdown());
            }
        }
        Ok(fs::remove_dir_all(&run.scratch)?)
    }
}

/// What the rounds of one case share.
struct CaseRun<'c> {
    case: &'c TreeCase,
    number: usize,
    tree: Arc<TreeDirectory>,
    /// Has the clients' local copies of the tree.
    scratch: PathBuf,
    random: SeededRandom,
}

impl<'c> CaseRun<'c> {
    fn prepare(
        case: &'c TreeCase,
        number: usize,
        scale: u64,
        directory: &Path,
    ) -> anyhow::Result<CaseRun<'c>> {
        let scratch = directory.join(format!("trees-{number}"));
        fs::create_dir(&scratch)?;
        let tree = Arc::new(case.shape.generate(scale));
        tree.write_to(&scratch.join("source"))?;
        Ok(CaseRun { case, number, tree, scratch, random: SeededRandom::new(number as u64) })
    }

    fn jobs(&self, contestant: &Contestant<'_>) -> anyhow::Result<Vec<TreeJob>> {
        let client = self.case.client;
        let job = |(node, share): (usize, &ShareEndpoint)| {
            let is_rclone = client == TreeClient::Rclone;
            let obscured = is_rclone.then(|| obscure_for_rclone(&share.account.password));
            Ok(TreeJob {
                client,
                share: share.clone(),
                // A case that fails leaves its tree behind.
                name: format!("tree-{}-{node}", self.number),
                tree: self.tree.clone(),
                source: self.scratch.join("source"),
                download: self.scratch.join(format!("download-{node}")),
                rclone_password: obscured.transpose()?.unwrap_or_default(),
            })
        };
        let count = if self.case.company == Company::ClientOnEachNode { usize::MAX } else { 1 };
        contestant.endpoints.iter().enumerate().take(count).map(job).collect()
    }

    async fn play_round(
        &mut self,
        contestant: &Contestant<'_>,
        costs: &mut CostsByStep,
    ) -> anyhow::Result<()> {
        let jobs = self.jobs(contestant)?;
        let colleague = match self.case.company {
            Company::Colleague => {
                Some(Colleague::start(&contestant.endpoints[1], self.random.fork()).await?)
            }
            Company::Alone | Company::ClientOnEachNode => None,
        };
        for (step, rounds) in TreeStep::ALL.into_iter().zip(costs) {
            rounds.push(self.measure(contestant, &jobs, step).await?);
        }
        match colleague {
            Some(colleague) => colleague.stop().await,
            None => Ok(()),
        }
    }

    async fn measure(
        &mut self,
        contestant: &Contestant<'_>,
        jobs: &[TreeJob],
        step: TreeStep,
    ) -> anyhow::Result<StepCost> {
        // Otherwise the first sync of this step would write back what an earlier one has left in memory.
        rustix::fs::syncfs(fs::File::open(&self.scratch)?)?;
        let first_index = contestant.log_index().await?;
        let first_flushes = count_flushes(&self.scratch);
        let running: JoinSet<_> =
            jobs.iter().map(|job| job.clone().run(step, self.random.fork())).collect();
        let times = running.join_all().await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        let time = times.into_iter().max().context("the case has no client")?;
        jobs.iter().try_for_each(|job| job.check(step))?;
        if contestant.cluster.is_some() {
            sleep(DELEGATION_LIFETIME).await;
        }
        let items = (self.tree.item_count() * jobs.len()) as f64;
        let per_item =
            |first: Option<u64>, last: Option<u64>| Some((last? - first?) as f64 / items);
        Ok(StepCost {
            time,
            entries: per_item(first_index, contestant.log_index().await?),
            flushes: per_item(first_flushes, count_flushes(&self.scratch)),
        })
    }
}

/// The flushes of the device that holds `path`, by any program. None for a file system without a device of its own.
fn count_flushes(path: &Path) -> Option<u64> {
    let device = fs::metadata(path).ok()?.dev();
    let file =
        format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    fs::read_to_string(file).ok()?.split_whitespace().nth(FLUSHES_FIELD)?.parse().ok()
}
