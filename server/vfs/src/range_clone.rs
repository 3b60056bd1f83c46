//! Names of range clones: hidden files that keep a range of a file as it was, for every node to read.

/// One day. Clones live for minutes.
const AHEAD_MILLIS_MAX: u64 = 86_400_000;

/// Identifies a range clone on its volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RangeCloneId {
    /// When any node may remove the clone, in milliseconds since 1970.
    pub expires_millis: u64,
    pub digest: [u8; 32],
}

impl RangeCloneId {
    pub(crate) fn file_name(&self) -> String {
        let digest = self.digest.map(|byte| format!("{byte:02x}")).concat();
        format!("{}-{digest}", self.expires_millis)
    }

    /// True for the file name of a clone that has expired, or was named by a clock that was far ahead.
    pub(crate) fn is_expired(file_name: &str, now_millis: u64) -> bool {
        let expires =
            file_name.split_once('-').and_then(|(expires, _)| expires.parse::<u64>().ok());
        expires
            .is_some_and(|expires| expires <= now_millis || expires - now_millis > AHEAD_MILLIS_MAX)
    }
}
