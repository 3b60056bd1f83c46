//! Independent streams of random numbers that derive from one seed.
//!
//! Each feature draws from a stream of its own. A new feature gets a new stream, so that it changes no other choice of
//! any seed. Recorded seeds depend on the constants, and on the order of the draws within each stream.

use holdfast_cluster::disk::sim::SimRandom;

/// What random numbers are drawn for. The value of a variant is mixed into the seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u64)]
pub enum RandomStream {
    // Settings of a plan.
    Base = 0x5eed,
    LongRun = 0x10_4600,
    Fencing = 0x0002_f01d,
    Elections = 0x00e1_ec70,
    BlocksInARow = 0x1a_2040,
    LongRunSlowdown = 0x0c_a1f0,
    SlowNetwork = 0x51_0fe7,
    Options = 0x0e87_4a50,
    NameConflicts = 0x9a44_e150,
    LinuxClients = 0x71_9085,
    WriteBack = 0x3e_17eb,
    HotFiles = 0xc2_0fd5,
    AggressiveClients = 0x2e57_1e8c,
    FenceFailures = 0xfe_4ce8,
    HardLinks = 0x11_7245,
    RenamesInUse = 0x01d_4a3e,
    Delegation = 0xde_1e6a,
    Prober = 0x0097_0be5,
    Jitter = 0x0071_77e2,
    MovingVolumes = 0x0d2b_d150,

    // Faults of a plan.
    Updates = 0x04bd_a7e5,
    Pauses = 0x0a_55ed,
    Delays = 0x00de_1a75,
    ReplyFaults = 0x00a4_5e3d,
    PowerCutsAtSyncs = 0x0015_4ab5,
    FurtherPowerCuts = 0x0015_4ab6,
    DelaysAfterBreaks = 0x00b4_ea57,
    SlowKinds = 0x0051_0a1c,
    ReplyLosses = 0x0010_55e5,
    StalledRequests = 0x511e_9ce5,
    Handovers = 0x004a_4d00,
    JointConsensusFreezes = 0x0010_1127,
    GracefulStops = 0x0057_0bed,
    StoragePathLosses = 0x0070_4a6e,
    StorageFaults = 0x00ce_9f50,

    DelegatedTrees = 0x0007_4ee5,

    // Focused runs and situations.
    DelayOnlyRun = 0x00ca_1b00,
    DelayOnlyWorkload = 0x00de_460f,
    FrequentFencingRun = 0x0010_57ee,
    CutOffAtRenewal = 0x001a_579a,
    FrequentFencingVariant = 0x0051_70a9,
    ZombieWriteRun = 0x002b_4ed5,
    DirectoryRestoreRun = 0x00ba_c0b1,
    QuietSituation = 0x0051_70a7,
    Situation = 0x0051_70a8,
    VolumeFaults = 0x00d1_5cfa,

    // Settings that a plan file leaves out.
    PartialFaults = 0x00fa_0175,
    RedrawnFaults = 0x05ce_a210,
    ClockSkews = 0xc10c,

    // Choices during a run.
    World = 0xfa17,
    TaskDelays = 0x00de_1a15,
    ReplyDelays = 0x510a_41d5,
    StorageLatency = 0x5702_a6e0,
    StoragePaths = 0x70a7_4105,
    KeyValueDisk = 0xd15c,
    ClientOptions = 0x1a7e,
    FloatingAddresses = 0xadd2_e55e,
    Rules = 0x0002_01e5,
}

impl RandomStream {
    /// The seed of this stream, for a component that creates its generator itself.
    pub fn derive_seed(self, seed: u64) -> u64 {
        seed ^ self as u64
    }

    /// A generator at the start of this stream.
    pub fn generator(self, seed: u64) -> SimRandom {
        SimRandom::new(self.derive_seed(seed))
    }
}
