//! Applications that move between clients, and what is recorded with an open.

use super::*;

impl RandomWorkload {
    /// One of a few applications, mostly without a version.
    pub(super) fn app_instance(&mut self) -> Option<AppInstance> {
        let rng = &mut self.rng;
        let version = rng.chance(10).then(|| AppInstanceVersion { high: 1, low: rng.below(4) });
        rng.chance(40).then(|| AppInstance { id: guid(b'a', rng.below(2)), version })
    }

    pub(super) fn metadata_command(&mut self, open: OpenRef) -> Command {
        let rng = &mut self.rng;
        match rng.below(4) {
            0 => Command::RecordOpenUsed { open },
            1 => Command::MakeResilient { open, timeout_millis: rng.below(4) * 700 },
            2 => Command::SetPosition { open, position: rng.below(1 << 40), mode: 2 },
            _ => Command::RecordSearchPosition {
                open,
                pattern: "*".to_owned(),
                last_name: "last".to_owned(),
            },
        }
    }
}

/// True if only the open's own application may close it before its deadline.
pub(super) fn is_protected_until_deadline(open: &Open) -> bool {
    (open.is_persistent() || open.is_resilient()) && open.app_instance.is_none()
}
