//! Limits the memory for long file locations. One location may need a hundred times as much memory as another, and
//! there may be millions of opens. Therefore only the bytes beyond a usual size are limited: an open of usual size is
//! never refused because of others.

use holdfast_proto::types::SessionId;
use imbl::OrdMap;

use super::limits;

/// Bytes of locations beyond [`limits::FREE_LOCATION_BYTES`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct PathQuota {
    total: u64,
    /// Only sessions that have any.
    sessions: OrdMap<SessionId, u64>,
}

/// The part of `bytes` beyond [`limits::FREE_LOCATION_BYTES`].
pub(crate) fn excess_path_bytes(bytes: usize) -> u64 {
    bytes.saturating_sub(limits::FREE_LOCATION_BYTES) as u64
}

impl PathQuota {
    /// Adds to the total, and to the session if there is one. Opens that wait for their client belong to no session.
    pub fn add(&mut self, session: Option<SessionId>, bytes: u64) {
        if bytes == 0 {
            return;
        }
        self.total += bytes;
        if let Some(session) = session {
            *self.sessions.entry(session).or_default() += bytes;
        }
    }

    pub fn remove(&mut self, session: Option<SessionId>, bytes: u64) {
        self.total = self.total.saturating_sub(bytes);
        if let Some(session) = session
            && let Some(used) = self.sessions.get_mut(&session)
        {
            *used = used.saturating_sub(bytes);
            if *used == 0 {
                self.sessions.remove(&session);
            }
        }
    }

    /// True if the session may use that many bytes more.
    pub fn has_room(&self, session: SessionId, bytes: u64) -> bool {
        let used = self.sessions.get(&session).copied().unwrap_or_default();
        let fits = self.total + bytes <= limits::EXCESS_PATH_BYTES
            && used + bytes <= limits::SESSION_EXCESS_PATH_BYTES;
        bytes == 0 || fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_paths_are_limited_per_session_and_per_cluster() {
        let [one, other] = [1, 2].map(SessionId);
        let mut quota = PathQuota::default();
        quota.add(Some(one), limits::SESSION_EXCESS_PATH_BYTES - 5);
        assert!(quota.has_room(one, 5) && !quota.has_room(one, 6) && quota.has_room(other, 6));
        // The opens of the session wait for their client.
        quota.remove(Some(one), limits::SESSION_EXCESS_PATH_BYTES - 5);
        quota.add(None, limits::SESSION_EXCESS_PATH_BYTES - 5);
        assert!(quota.has_room(one, 6));
        quota.add(None, limits::EXCESS_PATH_BYTES - limits::SESSION_EXCESS_PATH_BYTES);
        assert!(quota.has_room(one, 5) && !quota.has_room(one, 6));
        quota.add(Some(other), 10);
        assert!(quota.has_room(one, 0) && !quota.has_room(one, 1));
        quota.remove(Some(other), 10);
        quota.remove(None, limits::EXCESS_PATH_BYTES - 5);
        assert_eq!(quota, PathQuota::default());
    }
}
