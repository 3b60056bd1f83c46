//! The command line of `holdfast-tests failover`.

use std::path::PathBuf;

use clap::Args;

use super::faults::Fault;

/// Text at the beginning of `failover --help`.
pub const LONG_ABOUT: &str = "\
Let nodes fail under contending clients, and see that nothing promised is lost.

Each kind of fault gets a cluster of its own: real processes of `holdfast dev` in a scratch directory.
Where the network or the storage itself must fail, nodes run in network namespaces or over a
recording layer (FUSE), which the runner makes and removes; those faults take root. In each round
eight clients, written on the wire format alone, hold persistent handles with locks and leases
through different nodes, write to files of their own and to shared ones, create files, and try what
locks forbid. Then a node fails. Every client comes back through whichever node serves, reclaims its
handles, repeats what was in flight, and the whole history is judged: handles, acknowledged writes,
locks, caches, and creates that happened exactly once.";

/// Text at the end of `failover --help`.
pub const AFTER_HELP: &str = "\
Reading the table:
  handles, writes, torn, doubled   promises that were broken: handles lost, acknowledged writes
                                   lost, blocks of two writes, creates carried out twice
  other                            locks or caches broken, wrong answers, clients that never came
                                   back
  p50, p99, worst                  blackout of the clients whose node failed: from the fault to
                                   their first answered operation; where the quorum was lost, from
                                   the moment when a majority of the processes runs again; where
                                   clients must notice the loss themselves (partition-clients,
                                   partition-leader), from their first attempt on another node; for
                                   rolling, partition-node and partition-one-way their longest
                                   operation
  others                           longest operation of the clients of other nodes; for many-opens
                                   the 99th percentile of theirs, which may be twice what it was
                                   before, or 20 ms

stop-cut reports in its last line how many storage operations came from nodes after they had been cut
off, and were refused. If none did, nothing is shown, and the verdict says so.

power-cut loses what was not synced, at layers under the share and under each node's data directory: data
sector by sector, lengths, extended attributes, names of directories that were not synced. Its last line
reports how much that was; if it was nothing, nothing is shown. A file's own sync is not taken to make its
name stable, and what survives does so in any order, which is worse than most file systems are.

silent-loss gives each client one floating address, and no time-out of its own: whoever takes the
address over must make it notice.

mounted has one more client: a Linux kernel in user mode (Debian's user-mode-linux and cifs-utils) that mounts
the share with `hard` and `persistenthandles`. Three programs append lines there, and sync them, while the
mount's own node and others are killed. The round's line shows how long they waited and which errors they got;
no acknowledged line may be lost, torn or doubled.

For how long a node is frozen or a path is cut, the seed chooses: sometimes too short for anybody to be
fenced. What a round did is in its line.

many-opens is one node's death with 100,000 persistent handles of 50 clients: what is measured is how
long it takes until a client has all of its handles back. Each node may have 4,096 descriptors and one for each client
(`ulimit -n`), and so has whatever the run plays after it.

Without --rounds there are 100 rounds of each kill and of power-cut, 50 of stop and stop-cut, 20 of path,
reboot and each partition, 5 of rolling, which takes one to two hours; each line says how long the rest
will take. With --resume, a run that was interrupted, or killed, goes on after its last finished round,
with the choices that it would have made; when everything is there, only the table is printed.

A broken round keeps its cluster's directory, with the history of every client in it.

Exit status: 0 nothing broken and within the limits, 1 otherwise, 2 could not be run, 130
interrupted.

Examples:
  cargo run --release -p holdfast-tests -- failover
  cargo run --release -p holdfast-tests -- failover kill-leader stop --rounds 100 --resume results
  sudo -E cargo run --release -p holdfast-tests -- failover stop-cut partition-leader reboot
  cargo run --release -p holdfast-tests -- failover --resume results --markdown
  HOLDFAST_BIN=/usr/bin/holdfast cargo run -p holdfast-tests -- failover --rounds 3 --loaded";

/// Which faults, how often, and how they are judged.
#[derive(Args, Clone, Debug)]
pub struct FailoverArguments {
    /// Which faults; without any, all that this machine can do but many-opens
    #[arg(value_name = "FAULT", value_enum)]
    pub faults: Vec<Fault>,
    /// How many rounds of each; without it, as many of each as its figures are promised for
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub rounds: Option<u64>,
    /// A few rounds of each, in minutes
    #[arg(long, conflicts_with = "rounds")]
    pub short: bool,
    /// The seed of every choice; 1, or that of the run that is continued
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Keep each finished round's result in this file, and leave out what it has already
    #[arg(long, value_name = "FILE")]
    pub resume: Option<PathBuf>,
    /// The machine is busy with other things: times are printed and not judged, loss is
    #[arg(long)]
    pub loaded: bool,
    /// Print the table in Markdown at the end
    #[arg(long)]
    pub markdown: bool,
    /// How many nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=9))]
    pub nodes: u64,
    /// How many clients
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u64).range(2..=64))]
    pub clients: u64,
    /// How many handles are open when a node dies, for many-opens
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub opens: u64,
    /// How many clients hold these handles, each with a connection of its own
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=16_000))]
    pub holders: u64,
    /// Keep clusters' directories, with every round's history, even if nothing is broken
    #[arg(long)]
    pub keep: bool,
}

impl FailoverArguments {
    /// Number of rounds to run with a fault.
    pub fn rounds_of(&self, fault: Fault) -> u64 {
        match (self.rounds, self.short) {
            (Some(rounds), _) => rounds,
            (None, true) => fault.short_rounds(),
            (None, false) => fault.full_rounds(),
        }
    }
}
