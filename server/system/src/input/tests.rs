//! Tests of the bounded readers.

use std::io::BufReader;

use super::*;

fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(bytes_of).collect()
}

/// A text in every encoding that is read, with every line end.
fn variants(clean: &str) -> Vec<Vec<u8>> {
    let encodings = |line_end: &str| {
        let text = clean.replace('\n', line_end);
        [
            format!("\u{feff}{text}").into_bytes(),
            format!("{text}\u{1a}").into_bytes(),
            utf16(&text, u16::to_le_bytes),
            utf16(&text, u16::to_be_bytes),
            text.into_bytes(),
        ]
    };
    ["\n", "\r\n", "\r", "\r\r\n"].into_iter().flat_map(encodings).collect()
}

#[test]
fn encodings_and_line_ends_give_the_clean_text() {
    let clean = "# Zürich 🦀\n\nname = \"a\u{feff}b \"\n";
    for bytes in variants(clean) {
        assert_eq!(decode(&bytes).unwrap(), clean, "{bytes:x?}");
    }
}

#[test]
fn other_encodings_are_refused_with_line_and_remedy() {
    let cases: [(&[u8], usize, &str); 7] = [
        (b"[node]\nid = 1\n# Z\xfcrich\n", 3, "Latin-1"),
        (b"[node]\rid = 1\r\xfc", 3, "Latin-1"),
        (b"[\0n\0\xfc\0", 1, "UTF-16 without a byte order mark"),
        (b"\xff\xfe\0\0[\0\0\0", 1, "UTF-32"),
        (b"\0\0\xfe\xff\0\0\0[", 1, "UTF-32"),
        (b"\xff\xfea\0\n\0\0\xd8b\0", 2, "not valid UTF-16"),
        (b"\xfe\xff\0a\0\n\0", 2, "not valid UTF-16"),
    ];
    for (bytes, line, cause) in cases {
        let message = decode(bytes).unwrap_err().to_string();
        assert!(message.starts_with(&format!("line {line}: save the file as UTF-8")), "{message}");
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn endless_input_is_refused_one_byte_after_the_limit() {
    let limit = SizeLimit::PLAN;
    let mut source = io::repeat(b'x').take(u64::MAX);
    let message = read_text(&mut source, limit).unwrap_err().to_string();
    assert!(message.contains("a plan has at most 1 MiB"), "{message}");
    assert_eq!(u64::MAX - source.limit(), limit.bytes as u64 + 1);
    assert!(read_text(io::repeat(b'x').take(limit.bytes as u64), limit).is_ok());
    let error = read_line(BufReader::new(io::repeat(0)), SizeLimit::PASSWORD).unwrap_err();
    assert!(error.to_string().contains("at most 4 KiB"), "{error}");
}

#[test]
fn a_line_keeps_its_blanks_and_is_read_without_the_rest() {
    // In UTF-16, U+010A and U+0A00 contain the byte of LF.
    let password = " pä\u{10a}\u{a00}\u{100}ss ";
    for bytes in variants(&format!("{password}\n")) {
        assert_eq!(*read_line(&bytes[..], SizeLimit::PASSWORD).unwrap(), password, "{bytes:x?}");
    }
    let endless = BufReader::new(b"first\r\n".chain(io::repeat(b'x')));
    assert_eq!(*read_line(endless, SizeLimit::PASSWORD).unwrap(), "first");
    assert_eq!(*read_line(&b"no end"[..], SizeLimit::PASSWORD).unwrap(), "no end");
}

#[test]
fn pem_loses_trailing_blanks_and_may_have_comments_in_latin_1() {
    let saved = b"Z\xfcrich\r\n\xef\xbb\xbf-----BEGIN X----- \r\nAAAA\t\r\n-----END X-----";
    let text = read_pem(&saved[..]).unwrap();
    assert!(text.ends_with("rich\n-----BEGIN X-----\nAAAA\n-----END X-----\n"), "{text}");
}

#[test]
fn a_line_end_belongs_to_its_line() {
    let index = LineIndex::new("a\n\nb");
    assert_eq!([0, 1, 2, 3, 99].map(|offset| index.line_of(offset)), [1, 1, 2, 3, 3]);
}

#[test]
fn a_syntax_error_names_a_no_break_space_in_its_own_line() {
    let text = "a = 1\nid\u{a0}= 1\nb = 2";
    assert!(explain_syntax_error(text, 12, "wrong").contains("U+00A0"));
    for offset in [2, text.len(), 99] {
        assert_eq!(explain_syntax_error(text, offset, "wrong"), "wrong");
    }
}
