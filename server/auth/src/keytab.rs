//! Keytab files of MIT krb5, format 2: the keys in them, and the expiry of keys that a later keytab
//! has replaced.
//!
//! The replicated keytab has the keys of the last handover, followed by replaced keys. Each
//! replaced key ends with a trailer that records its expiry. Readers of the format skip what
//! follows the known fields of an entry, so that every version of Holdfast can use the replicated
//! keytab, and an export keeps the expiry.

use std::collections::BTreeSet;
use std::time::Duration;

/// First bytes of every file.
pub(crate) const FORMAT: [u8; 2] = [5, 2];
/// Start of the trailer of a replaced key: an empty field that Heimdal reads as flags, and a tag.
/// The expiry follows, in seconds since 1970.
const EXPIRY_TAG: &[u8] = b"\0\0\0\0HFEX";
/// How long a key is kept after a handover has replaced it. No ticket lives longer in a domain with
/// usual settings.
const REPLACED_KEY_LIFETIME: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Encryption types with AES (RFC 3962, RFC 8009). Windows 11 refuses tickets with older ones.
const AES: std::ops::RangeInclusive<u16> = 17..=20;
/// The encryption type aes256-cts-hmac-sha1-96.
pub const AES_256: u16 = 18;
/// The encryption type rc4-hmac, whose key is the NT hash (RFC 4757).
pub const RC4: u16 = 23;

/// Reason why a file is no usable keytab.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum KeytabError {
    #[error("this is no keytab: the first two bytes of a keytab are 05 02")]
    Format,
    #[error("the keytab is damaged or truncated")]
    Damaged,
    #[error("the keytab has no keys")]
    Empty,
    #[error("the keytab has keys of several realms; the cluster can be a member of one")]
    Realms,
}

/// What a handover does with the keys that the new keytab lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OldKeyPolicy {
    /// Keeps the keys for a week, because clients have tickets for them.
    KeepForAWeek,
    Drop,
}

/// A key that is derived from a password. The type has no `Debug`, so that it is never printed.
#[derive(Clone)]
pub struct PasswordKey {
    pub encryption: u16,
    pub bytes: Vec<u8>,
}

/// A key in a keytab. The type has no `Debug`, so that the key is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct KeytabEntry<'a> {
    /// Name of the principal without its realm, such as `cifs/files.example.org` or `FILES$`.
    pub principal: String,
    pub realm: String,
    /// Key version number. It does not order keys: an account that is created again starts at 1,
    /// and Samba may write -1.
    pub version: u32,
    pub encryption: u16,
    /// When the key was stored, since 1970, as the program that wrote the file claims. `ktpass`
    /// writes 0.
    pub created: Duration,
    /// When a replaced key expires, since 1970. None for the keys of the last handover.
    pub expires: Option<Duration>,
    pub key: &'a [u8],
    /// The principal with its realm and name type, as the file encodes them.
    encoded_principal: &'a [u8],
}

impl KeytabEntry<'_> {
    /// True if the key is for AES.
    pub fn is_aes(&self) -> bool {
        AES.contains(&self.encryption)
    }

    /// True for the keys of the last handover.
    pub fn is_current(&self) -> bool {
        self.expires.is_none()
    }

    /// True if the principal is the account of a computer, such as `FILES$`.
    pub fn is_computer_account(&self) -> bool {
        self.principal.ends_with('$')
    }

    /// The key without its principal.
    pub fn password_key(&self) -> PasswordKey {
        PasswordKey { encryption: self.encryption, bytes: self.key.to_vec() }
    }

    fn is_valid_at(&self, now: Duration) -> bool {
        self.expires.is_none_or(|expires| now < expires)
    }

    /// The key instead of its version: MIT krb5 tries all keys, whatever version a ticket names.
    fn identity(&self) -> (&str, u16, &[u8]) {
        (&self.principal, self.encryption, self.key)
    }

    fn encode(&self) -> Vec<u8> {
        let mut encoded = self.encoded_principal.to_vec();
        encoded.extend((self.created.as_secs() as u32).to_be_bytes());
        encoded.push(self.version as u8);
        encoded.extend(self.encryption.to_be_bytes());
        encoded.extend((self.key.len() as u16).to_be_bytes());
        encoded.extend(self.key);
        encoded.extend(self.version.to_be_bytes());
        if let Some(expires) = self.expires {
            encoded.extend(EXPIRY_TAG);
            encoded.extend(expires.as_secs().to_be_bytes());
        }
        encoded
    }
}

/// Reads big-endian fields.
struct FieldReader<'a>(&'a [u8]);

impl<'a> FieldReader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], KeytabError> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(KeytabError::Damaged)?;
        self.0 = rest;
        Ok(taken)
    }

    fn number(&mut self, length: usize) -> Result<u32, KeytabError> {
        Ok(self.take(length)?.iter().fold(0, |sum, byte| sum << 8 | u32::from(*byte)))
    }

    fn text(&mut self) -> Result<String, KeytabError> {
        let length = self.number(2)? as usize;
        String::from_utf8(self.take(length)?.to_vec()).map_err(|_| KeytabError::Damaged)
    }
}

/// Lists the keys of a keytab, which must belong to one realm.
pub fn entries(keytab: &[u8]) -> Result<Vec<KeytabEntry<'_>>, KeytabError> {
    let mut fields = FieldReader(keytab.strip_prefix(&FORMAT).ok_or(KeytabError::Format)?);
    let mut entries = Vec::new();
    while !fields.0.is_empty() {
        let length = fields.number(4)? as i32;
        if length == 0 {
            break;
        }
        let raw = fields.take(length.unsigned_abs() as usize)?;
        // A negative length marks a deleted entry.
        if length > 0 {
            entries.push(entry(raw)?);
        }
    }
    let realms: BTreeSet<&str> = entries.iter().map(|entry| entry.realm.as_str()).collect();
    match realms.len() {
        0 => Err(KeytabError::Empty),
        1 => Ok(entries),
        _ => Err(KeytabError::Realms),
    }
}

fn entry(encoded: &[u8]) -> Result<KeytabEntry<'_>, KeytabError> {
    let mut fields = FieldReader(encoded);
    let components = fields.number(2)?;
    let realm = fields.text()?;
    let principal =
        (0..components).map(|_| fields.text()).collect::<Result<Vec<_>, _>>()?.join("/");
    // Type of the name.
    fields.number(4)?;
    let encoded_principal = &encoded[..encoded.len() - fields.0.len()];
    let created = Duration::from_secs(fields.number(4)?.into());
    let short_version = fields.number(1)?;
    let encryption = fields.number(2)? as u16;
    let length = fields.number(2)? as usize;
    let key = fields.take(length)?;
    // Versions above 255 follow in a field of their own.
    let version = Some(fields.number(4).unwrap_or(0)).filter(|version| *version != 0);
    let version = version.unwrap_or(short_version);
    let expiry = fields.0.strip_prefix(EXPIRY_TAG).and_then(|seconds| seconds.try_into().ok());
    let expires = expiry.map(|seconds| Duration::from_secs(u64::from_be_bytes(seconds)));
    Ok(KeytabEntry {
        principal,
        realm,
        version,
        encryption,
        created,
        expires,
        key,
        encoded_principal,
    })
}

fn encode<'a>(entries: impl IntoIterator<Item = KeytabEntry<'a>>) -> Vec<u8> {
    let mut keytab = FORMAT.to_vec();
    for entry in entries {
        let encoded = entry.encode();
        keytab.extend((encoded.len() as u32).to_be_bytes());
        keytab.extend(encoded);
    }
    keytab
}

/// The replicated keytab after `new` was handed over at `now`: every key of `new`, and the keys of
/// `stored` that clients may still have tickets for. Versions and times in the files decide
/// nothing.
pub fn hand_over(
    stored: &[u8],
    new: &[u8],
    old_keys: OldKeyPolicy,
    now: Duration,
) -> Result<Vec<u8>, KeytabError> {
    let mut current = entries(new)?;
    for entry in &mut current {
        entry.expires = None;
        if entry.created.is_zero() {
            entry.created = now;
        }
    }
    let mut replaced = match old_keys {
        // Before the first handover, nothing is stored.
        OldKeyPolicy::KeepForAWeek => entries(stored).unwrap_or_default(),
        OldKeyPolicy::Drop => Vec::new(),
    };
    let identities: BTreeSet<_> = current.iter().map(KeytabEntry::identity).collect();
    replaced.retain(|entry| {
        entry.realm == current[0].realm
            && entry.is_valid_at(now)
            && !identities.contains(&entry.identity())
    });
    for entry in &mut replaced {
        entry.expires.get_or_insert(now + REPLACED_KEY_LIFETIME);
    }
    Ok(encode(current.into_iter().chain(replaced)))
}

/// A keytab in which every current principal of `stored` has these keys, and no others.
pub fn with_other_keys(
    stored: &[u8],
    keys: &[PasswordKey],
    version: u32,
    now: Duration,
) -> Result<Vec<u8>, KeytabError> {
    let mut principals = entries(stored)?;
    let mut distinct = BTreeSet::new();
    principals.retain(|entry| entry.is_current() && distinct.insert(entry.encoded_principal));
    Ok(encode(principals.iter().flat_map(|principal| {
        keys.iter().map(move |key| KeytabEntry {
            version,
            encryption: key.encryption,
            created: now,
            key: &key.bytes,
            ..principal.clone()
        })
    })))
}

/// The replicated keytab with the keys of `new` added. No key starts to expire.
pub fn merge(stored: &[u8], new: &[u8]) -> Result<Vec<u8>, KeytabError> {
    Ok(encode(entries(new)?.into_iter().chain(entries(stored)?)))
}

/// The keys of the replicated keytab that have not expired at `now`.
pub fn valid_entries(stored: &[u8], now: Duration) -> Result<Vec<KeytabEntry<'_>>, KeytabError> {
    let mut valid = entries(stored)?;
    valid.retain(|entry| entry.is_valid_at(now));
    Ok(valid)
}

/// The file for the Kerberos library: the keys of the replicated keytab that have not expired at
/// `now`.
pub fn valid_file(stored: &[u8], now: Duration) -> Result<Vec<u8>, KeytabError> {
    let valid = valid_entries(stored, now)?.into_iter();
    Ok(encode(valid.map(|entry| KeytabEntry { expires: None, ..entry })))
}

#[cfg(test)]
mod tests {
    use crate::keytab::*;
    use crate::test_keytabs::{DAY, TestKey, key, keytab};

    fn handed_over(stored: &[u8], new: &[TestKey], day: u32) -> Vec<u8> {
        hand_over(stored, &keytab(new), OldKeyPolicy::KeepForAWeek, day * DAY).unwrap()
    }

    /// The secrets in the file that a node writes on that day.
    fn secrets(stored: &[u8], day: u32) -> Vec<u8> {
        let file = valid_file(stored, day * DAY).unwrap();
        entries(&file).unwrap().iter().map(|entry| entry.key[0]).collect()
    }

    #[test]
    fn keys_are_listed() {
        let file = keytab(&[TestKey { created_day: 9, ..key(300, 1) }]);
        let found = entries(&file).unwrap().remove(0);
        assert_eq!((&*found.principal, &*found.realm), ("cifs/files", "R"));
        assert_eq!((found.version, found.created), (300, 9 * DAY));
        assert!(found.is_aes() && found.is_current());
    }

    #[test]
    fn damaged_files_are_refused() {
        let file = handed_over(&keytab(&[key(1, 1)]), &[key(2, 2)], 5);
        for length in 0..file.len() {
            let _ = entries(&file[..length]);
        }
        let errors = [
            entries(b"-----BEGIN").err(),
            entries(&file[..file.len() - 1]).err(),
            entries(&FORMAT).err(),
            entries(&keytab(&[key(1, 1), TestKey { realm: "S", ..key(1, 1) }])).err(),
        ];
        use KeytabError::{Damaged, Empty, Format, Realms};
        assert_eq!(errors, [Some(Format), Some(Damaged), Some(Empty), Some(Realms)]);
    }

    #[test]
    fn replaced_keys_expire_a_week_after_their_own_handover() {
        let first = [key(1, 1), TestKey { principal: "cifs/former-name", ..key(1, 9) }];
        let stored = handed_over(&keytab(&first), &[key(2, 2)], 50);
        let stored = handed_over(&stored, &[key(3, 3)], 53);
        assert_eq!(secrets(&stored, 56), [3, 2, 1, 9]);
        assert_eq!(secrets(&stored, 57), [3, 2]);
        assert_eq!(secrets(&stored, 60), [3]);
        assert_eq!(secrets(&stored, 5_000), [3]);
        assert_eq!(handed_over(&stored, &[key(3, 3)], 60), keytab(&[key(3, 3)]));
    }

    #[test]
    fn old_keys_are_dropped_on_request_and_with_their_realm() {
        let stored = handed_over(&keytab(&[key(1, 1)]), &[key(2, 2)], 50);
        let new = keytab(&[key(3, 3)]);
        assert_eq!(hand_over(&stored, &new, OldKeyPolicy::Drop, 51 * DAY).unwrap(), new);
        let other_realm = [TestKey { realm: "S", ..key(1, 4) }];
        assert_eq!(handed_over(&stored, &other_realm, 51), keytab(&other_realm));
    }

    #[test]
    fn the_keytab_that_is_handed_over_is_kept_whole() {
        let without_time = TestKey { created_day: 0, ..key(8, 2) };
        for (case, old, new) in [
            ("an account that was created again", key(7, 1), key(2, 2)),
            ("another key with the same version", key(7, 1), key(7, 2)),
            ("time 0 from ktpass", key(7, 1), without_time),
            ("version -1 from Samba", key(u32::MAX, 1), key(u32::MAX, 2)),
            ("a version after -1", key(u32::MAX, 1), key(3, 2)),
        ] {
            let stored = handed_over(&keytab(&[old]), &[new], 50);
            assert_eq!(secrets(&stored, 56), [2, 1], "{case}");
            assert_eq!(secrets(&stored, 57), [2], "{case}");
        }
        let several_versions = [key(1, 1), key(2, 2), key(u32::MAX, 3)];
        assert_eq!(handed_over(&[], &several_versions, 50), keytab(&several_versions));
        let stored = handed_over(&[], &[without_time], 50);
        assert_eq!(entries(&stored).unwrap()[0].created, 50 * DAY);
    }

    #[test]
    fn a_replaced_key_that_is_handed_over_again_does_not_expire() {
        let stored = handed_over(&keytab(&[key(1, 1)]), &[key(2, 2)], 50);
        assert_eq!(secrets(&handed_over(&stored, &[key(1, 1)], 51), 90), [1]);
        let copied = hand_over(&[], &stored, OldKeyPolicy::KeepForAWeek, 51 * DAY).unwrap();
        assert_eq!(secrets(&copied, 90), [2, 1]);
    }
}
