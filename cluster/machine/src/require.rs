//! The macro with which a check reads as its rule.

/// Returns `Err(reason)` unless the condition holds: `require!(is_owner, CommandRefusal::NotFound)`.
#[macro_export]
macro_rules! require {
    ($condition:expr, $reason:expr $(,)?) => {
        if !$condition {
            return Err($reason);
        }
    };
}
