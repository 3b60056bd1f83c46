//! Numbers for kinds of steps, by which faults select the replies and gaps that they strike.
//!
//! A kind is named by the first word of a value's `Debug` text: the variant of a command, a request between nodes, a
//! storage operation or a gap. Its number is a hash of that name. Plan files and recorded seeds depend on the
//! numbers, so a variant that is renamed needs an entry in `HASHED_NAMES`.

use super::SINGLE_KIND_MODULUS;
use crate::recorder::hash_of_bytes;

/// Prefix for the moment before a command is submitted.
pub const BEFORE_SUBMIT: &str = "submits_";
/// Prefix for the moment after a command was decided.
pub const AFTER_DECISION: &str = "decided_";

/// Variants whose number is the hash of another name, with that name.
const HASHED_NAMES: &[(&str, &str)] = &[
    // Commands.
    ("BootstrapCluster", "FoundCluster"),
    ("ActivateVersion", "BeginVersion"),
    ("RecordFencing", "NoteFencing"),
    ("RecordVolumeGuid", "MarkVolume"),
    ("SetAddressEligibility", "CarryAddresses"),
    ("ConnectionsReset", "ClientsTold"),
    ("ReportChanges", "NoteChanges"),
    ("RecordOpenUsed", "NoteUse"),
    ("RecordSearchPosition", "NoteSearch"),
    ("GrantBarrierPassed", "GrantEffective"),
    // Requests between nodes.
    ("AwaitBreakSent", "BreakTold"),
    ("RecallDelegation", "GiveBack"),
    ("ResumeServing", "ServeAgain"),
    // Storage operations.
    ("Lookup", "Look"),
    ("PublishStaged", "PutInPlace"),
    ("ClearMarker", "ClearMark"),
];

/// The number of the kind with this name.
pub fn kind_number(kind: &str) -> u64 {
    let prefix =
        [BEFORE_SUBMIT, AFTER_DECISION].into_iter().find(|prefix| kind.starts_with(prefix));
    let (prefix, variant) = kind.split_at(prefix.map_or(0, str::len));
    match HASHED_NAMES.iter().find(|(name, _)| *name == variant) {
        Some((_, hashed)) => hash_of_bytes(format!("{prefix}{hashed}").as_bytes()),
        None => hash_of_bytes(kind.as_bytes()),
    }
}

/// The remainder that selects this kind together with [`SINGLE_KIND_MODULUS`].
pub(super) fn single_kind_remainder(kind: &str) -> u32 {
    (kind_number(kind) % u64::from(SINGLE_KIND_MODULUS)) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_kind_keeps_its_number() {
        assert_eq!(kind_number("PublishStaged"), hash_of_bytes(b"PutInPlace"));
        assert_eq!(kind_number("submits_RecordOpenUsed"), hash_of_bytes(b"submits_NoteUse"));
        assert_eq!(kind_number("decided_Lock"), hash_of_bytes(b"decided_Lock"));
    }
}
