//! Limits of an authentication.

use std::time::Duration;

/// How long a connection may stay without a session.
pub const LOGON_TIME_MAX: Duration = Duration::from_secs(45);

/// The most bytes that an authentication stores of its first token. The limit applies to the NTLM
/// message, and also to the list of mechanisms.
pub const FIRST_TOKEN_MAX: usize = 4 << 10;

/// The longest Kerberos token: that of a user in about a thousand groups. Windows has the same
/// limit ([MS-KILE] 3.1.1.2, MaxTokenSize). It is verified at once and not stored.
pub const KERBEROS_TOKEN_MAX: usize = 48 << 10;

/// The most round trips of one authentication.
pub const LOGON_ROUNDS_MAX: u32 = 8;
