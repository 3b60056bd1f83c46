//! The rule for passwords, and the request that gives one to a user.

use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_proto::auth::kerberos_keys::kerberos_keys;
use holdfast_proto::auth::ntlmv2::NtHash;

use crate::pb;

/// Maximum length in characters. Longer input is a mistake: a file was piped in.
const PASSWORD_LENGTH_MAX: usize = 256;

/// Why a password cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum InvalidPassword {
    #[error("the password is empty; pass it on standard input, or type one")]
    Empty,
    #[error("a password has at most {PASSWORD_LENGTH_MAX} characters")]
    TooLong,
    #[error("a password holds no control characters")]
    ControlCharacter,
}

pub fn check_password(password: &str) -> Result<(), InvalidPassword> {
    if password.is_empty() {
        return Err(InvalidPassword::Empty);
    }
    if password.chars().count() > PASSWORD_LENGTH_MAX {
        return Err(InvalidPassword::TooLong);
    }
    if password.chars().any(char::is_control) {
        return Err(InvalidPassword::ControlCharacter);
    }
    Ok(())
}

/// The request has only hashes of the password.
pub(crate) fn put_user_request(put: pb::Put, name: &str, password: &str) -> pb::PutUserRequest {
    let salt = u128::from(HostRandom.next_u64()) << 64 | u128::from(HostRandom.next_u64());
    pb::PutUserRequest {
        put: put.into(),
        name: name.to_owned(),
        nt_hash: NtHash::of_password(password).expose().to_vec(),
        kerberos_keys: kerberos_keys(password, salt).to_vec(),
        ..pb::PutUserRequest::default()
    }
}
