//! What is not a valid ticket is refused with a reason. Valid tickets need a Kerberos server: see
//! `tests/real_clients/domain.py`.

use std::fs;

use holdfast_gssapi::{GssLibrary, TicketAcceptor};

/// A keytab and an expired ticket for its key.
const EXPIRED: &str = include_str!("../testdata/expired_ticket.txt");

/// A keytab with one AES key for `cifs/files@EXAMPLE.ORG`.
fn keytab() -> Vec<u8> {
    let mut entry = vec![0, 2];
    for text in ["EXAMPLE.ORG", "cifs", "files"] {
        entry.extend((text.len() as u16).to_be_bytes());
        entry.extend(text.as_bytes());
    }
    // Type of the name, time, version, type and length of the key, key, version again.
    entry.extend([0, 0, 0, 1, 0, 0, 0, 0, 3, 0, 18, 0, 32]);
    entry.extend([7; 32]);
    entry.extend([0, 0, 0, 3]);
    let length = (entry.len() as u32).to_be_bytes();
    [&[5, 2][..], &length, &entry].concat()
}

#[test]
fn tokens_that_are_no_tickets_are_refused_with_a_reason() {
    let library = match GssLibrary::load() {
        Ok(library) => library,
        Err(error) => {
            assert!(error.to_string().contains("libgssapi_krb5.so.2"), "{error}");
            return;
        }
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keytab");
    assert!(TicketAcceptor::new(&library, &path).is_err(), "there is no keytab");
    fs::write(&path, keytab()).unwrap();
    let acceptor = TicketAcceptor::new(&library, &path).unwrap();
    // The header of a Kerberos token, and the beginning of an AP-REQ.
    let header = b"\x60\x15\x06\x09\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01\x00\x6e\x06\x30\x04\xa0\x02\x02\x00";
    for length in 0..=header.len() {
        let error = acceptor.accept(&header[..length]).unwrap_err();
        assert!(!error.to_string().is_empty());
    }
    assert!(acceptor.accept(b"NTLMSSP\0\x01\0\0\0").is_err());
    assert!(acceptor.accept(&[0xFF; 48 << 10]).is_err());
}

/// The bytes that a part of the file has in hexadecimal digits.
fn bytes(part: &str) -> Vec<u8> {
    let lines = part.lines().filter(|line| !line.starts_with('#'));
    let digits: Vec<u32> = lines.flat_map(str::chars).filter_map(|c| c.to_digit(16)).collect();
    digits.chunks(2).map(|pair| (pair[0] << 4 | pair[1]) as u8).collect()
}

/// Every byte of a ticket is changed once, and every length is tried. The library decrypts what is left of it.
#[test]
fn damaged_tickets_are_refused_with_a_reason() {
    let Ok(library) = GssLibrary::load() else { return };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keytab");
    let (keytab, token) = EXPIRED.split_once("----").unwrap();
    fs::write(&path, bytes(keytab)).unwrap();
    let acceptor = TicketAcceptor::new(&library, &path).unwrap();
    let token = bytes(token);
    let why = |token: &[u8]| acceptor.accept(token).unwrap_err().to_string();
    assert_eq!(why(&token), "Ticket expired");
    for at in 0..token.len() {
        let mut changed = token.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(!why(&changed).is_empty());
        assert!(!why(&token[..at]).is_empty());
    }
}
