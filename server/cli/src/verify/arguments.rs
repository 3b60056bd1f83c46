//! The arguments of `holdfast verify`.

use std::path::PathBuf;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use holdfast_model::deviation::Deviation;
use holdfast_model::history::ServerFeature;
use holdfast_terminal::argument_values;
use holdfast_terminal::share_address::{self, ShareAddress};

/// What to verify, and how.
#[derive(Args)]
pub struct VerifyArguments {
    /// Server and share, such as //files.example.org/projects. Name all nodes of a cluster as a
    /// list (//node1,node2/projects)
    #[arg(value_name = "//SERVER[:PORT]/SHARE", value_parser = ShareAddress::parse)]
    pub(super) share: ShareAddress,
    /// User who logs on: NAME or DOMAIN\NAME. The password is asked for, or read from standard
    /// input
    #[arg(long, value_name = "NAME", value_parser = share_address::parse_user_name)]
    pub(super) user: String,
    /// A further share of the same directory, which some clients use
    #[arg(long, value_name = "NAME")]
    pub(super) second_share: Option<String>,
    /// Work beneath this directory of the share. It must exist and be empty
    #[arg(long, value_name = "PATH")]
    pub(super) directory: Option<String>,
    /// The second share has its root at --directory
    #[arg(long, requires_all = ["second_share", "directory"])]
    pub(super) nested: bool,
    /// Number of histories [default: 200, or as many as fit into --seconds]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) histories: Option<u64>,
    /// Begin no history after this time, such as 90 or 10m
    #[arg(long, value_name = "TIME", value_parser = argument_values::parse_seconds)]
    pub(super) seconds: Option<u64>,
    /// The seed of the first history; each further one has the next [default: a random one]
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Play only histories of this kind [default: stepwise and concurrent in turn]
    #[arg(long, value_enum)]
    pub(super) mode: Option<HistoryMode>,
    /// Number of histories that are played at the same time
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=64))]
    pub(super) jobs: u64,
    /// Nodes and connections may fail meanwhile. Clients then go to the next node and reclaim their
    /// opens
    #[arg(long)]
    pub(super) failures: bool,
    /// Tolerate a known deviation from the specification, besides those of Holdfast. Can be a list
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = deviation_parser())]
    pub(super) allow: Vec<Deviation>,
    /// Leave a feature out of random histories, for example one with a known defect. Can be a list
    #[arg(long, value_name = "FEATURE", value_delimiter = ',', value_parser = feature_parser(), conflicts_with = "dialogue")]
    pub(super) without: Vec<ServerFeature>,
    /// Continue after a wrong answer, and save the dialogue of each in this directory, without
    /// shrinking it
    #[arg(long, value_name = "DIR", conflicts_with = "dialogue")]
    pub(super) keep_going: Option<PathBuf>,
    /// Play the dialogue in this file, instead of random histories. Can be given several times
    #[arg(long, value_name = "FILE", conflicts_with_all = ["histories", "seconds", "seed", "mode"])]
    pub(super) dialogue: Vec<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum HistoryMode {
    /// Each request is sent when the server has answered all that it can
    Stepwise,
    /// Requests overlap
    Concurrent,
}

fn deviation_parser() -> impl TypedValueParser<Value = Deviation> {
    let foreign =
        Deviation::ALL.iter().filter(|deviation| !Deviation::OF_HOLDFAST.contains(deviation));
    let values =
        foreign.map(|deviation| PossibleValue::new(deviation.name()).help(deviation.behaviour()));
    PossibleValuesParser::new(values).try_map(|name| name.parse::<Deviation>())
}

fn feature_parser() -> impl TypedValueParser<Value = ServerFeature> {
    PossibleValuesParser::new(ServerFeature::ALL.map(ServerFeature::name)).try_map(|name| {
        let mut features = ServerFeature::ALL.into_iter();
        features.find(|feature| feature.name() == name).ok_or("no feature has this name")
    })
}
