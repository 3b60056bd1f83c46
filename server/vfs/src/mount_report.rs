//! The result of the inspection of a volume's mount.

/// Whether a host's mount of a volume is coherent with those of other hosts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MountReport {
    /// Settings with which this host would miss changes of other hosts.
    pub problems: Vec<String>,
    /// How this kind of storage has to be mounted. Empty if it is not mounted at all.
    pub remedy: String,
}
