//! The optional features of a server that histories use.

use std::collections::BTreeSet;

/// Something that a server may lack. Histories then leave it out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ServerFeature {
    Oplocks,
    Leases,
    DirectoryLeases,
    DurableHandles,
    Streams,
    HardLinks,
    ZeroData,
    ResilientHandles,
    AppInstances,
    Attributes,
    Permissions,
    Appends,
    MetadataWatches,
    Pipelining,
    Multichannel,
    Compounds,
}

pub type ServerFeatures = BTreeSet<ServerFeature>;

impl ServerFeature {
    pub const ALL: [ServerFeature; 16] = [
        ServerFeature::Oplocks,
        ServerFeature::Leases,
        ServerFeature::DirectoryLeases,
        ServerFeature::DurableHandles,
        ServerFeature::Streams,
        ServerFeature::HardLinks,
        ServerFeature::ZeroData,
        ServerFeature::ResilientHandles,
        ServerFeature::AppInstances,
        ServerFeature::Attributes,
        ServerFeature::Permissions,
        ServerFeature::Appends,
        ServerFeature::MetadataWatches,
        ServerFeature::Pipelining,
        ServerFeature::Multichannel,
        ServerFeature::Compounds,
    ];

    /// The features about attributes, permissions and sizes. Only some histories use any of them.
    pub const OF_METADATA: [ServerFeature; 4] = [
        ServerFeature::Attributes,
        ServerFeature::Permissions,
        ServerFeature::Appends,
        ServerFeature::MetadataWatches,
    ];

    /// The name on a command line.
    pub fn name(self) -> &'static str {
        self.name_and_description().0
    }

    pub fn description(self) -> &'static str {
        self.name_and_description().1
    }

    fn name_and_description(self) -> (&'static str, &'static str) {
        match self {
            ServerFeature::Oplocks => ("oplocks", "oplocks"),
            ServerFeature::Leases => ("leases", "leases"),
            ServerFeature::DirectoryLeases => ("directory-leases", "directory leases"),
            ServerFeature::DurableHandles => ("durable-handles", "durable handles"),
            ServerFeature::Streams => ("streams", "named streams"),
            ServerFeature::HardLinks => ("hard-links", "hard links"),
            ServerFeature::ZeroData => ("zero-data", "FSCTL_SET_ZERO_DATA"),
            ServerFeature::ResilientHandles => ("resilient-handles", "resilient handles"),
            ServerFeature::AppInstances => ("app-instances", "application instances"),
            ServerFeature::Attributes => ("attributes", "read-only and hidden files"),
            ServerFeature::Permissions => ("permissions", "changes of access control lists"),
            ServerFeature::Appends => ("appends", "writes at the end of a file"),
            ServerFeature::MetadataWatches => {
                ("metadata-watches", "watches of sizes, times and attributes")
            }
            ServerFeature::Pipelining => ("pipelining", "several requests at once on one open"),
            ServerFeature::Multichannel => ("multichannel", "two channels of one session"),
            ServerFeature::Compounds => ("compounds", "compounds that change files"),
        }
    }
}
