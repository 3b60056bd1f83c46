//! Keytab files for tests.

use std::time::Duration;

use crate::keytab::FORMAT;

pub const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A key of the realm `R` for AES-256. The tests tell keys apart by `secret`.
#[derive(Clone, Copy)]
pub struct TestKey {
    pub principal: &'static str,
    pub realm: &'static str,
    pub version: u32,
    pub created_day: u32,
    pub secret: u8,
}

pub fn key(version: u32, secret: u8) -> TestKey {
    TestKey { principal: "cifs/files", realm: "R", version, created_day: 1, secret }
}

pub fn keytab(keys: &[TestKey]) -> Vec<u8> {
    let mut file = FORMAT.to_vec();
    for key in keys {
        let parts: Vec<&str> = key.principal.split('/').collect();
        let mut raw = (parts.len() as u16).to_be_bytes().to_vec();
        for text in std::iter::once(&key.realm).chain(&parts) {
            raw.extend((text.len() as u16).to_be_bytes());
            raw.extend(text.as_bytes());
        }
        raw.extend([0, 0, 0, 1]);
        raw.extend(((key.created_day * DAY).as_secs() as u32).to_be_bytes());
        raw.push(key.version as u8);
        raw.extend([0, 18, 0, 32]);
        raw.extend([key.secret; 32]);
        raw.extend(key.version.to_be_bytes());
        file.extend((raw.len() as u32).to_be_bytes());
        file.extend(raw);
    }
    file
}
