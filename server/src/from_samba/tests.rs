//! Conversions of small configurations. `tests/real_clients/from_samba.py` compares with a running Samba.

use std::path::Path;

use holdfast_proto::types::VolumeId;

use super::{SambaConfig, SambaConversion};

fn convert(text: &str) -> anyhow::Result<SambaConversion> {
    let config = SambaConfig::parse(text, Path::new("smb.conf"))?;
    Ok(SambaConversion::new(config, None, &[(VolumeId(1), "/tank".into())].into()))
}

/// A key of the last share, as TOML.
fn key_of_share(global: &str, share: &str, key: &str) -> String {
    let file =
        convert(&format!("{global}\n[data]\npath = /tank/data\n{share}")).unwrap().settings_file();
    let table: toml::Table = file.parse().unwrap();
    table["share"]
        .as_array()
        .unwrap()
        .last()
        .unwrap()
        .get(key)
        .map(ToString::to_string)
        .unwrap_or_default()
}

#[test]
fn spelling_does_not_change_the_result() {
    let plain = "[data]\npath = /tank/a b\nread only = no\nvalid users = jane \"joe b\"";
    let typed = "; a \\\r\n [data] ; b\r\n\tDIRECTORY=\"/tank/a   b\"\r\nWrite OK = True\r\n[DATA]\r\nvalidUsers = jane,\\ \r\n \"joe b\"";
    assert_eq!(convert(typed).unwrap().settings_file(), convert(plain).unwrap().settings_file());
}

#[test]
fn a_share_has_earlier_defaults_and_copies_what_it_has_not_set() {
    assert_eq!(key_of_share("writable = yes", "", "full"), r#"["Everyone"]"#);
    assert_eq!(key_of_share("", "[global]\nwritable = yes", "full"), "");
    let template = "[template]\npath = /tank/other\nvalid users = jane";
    assert_eq!(key_of_share(template, "copy = template", "read"), r#"["jane"]"#);
    assert_eq!(key_of_share(template, "copy = template", "path"), r#""data""#);
}

#[test]
fn host_lists_admit_the_same_addresses() {
    let allowed = |global, share| key_of_share(global, share, "allowed_networks");
    assert_eq!(
        allowed("", "hosts allow = 10.1. EXCEPT 10.1.128.0/255.255.128.0"),
        r#"["10.1.0.0/17", "127.0.0.1/32", "::1/128"]"#
    );
    assert_eq!(
        allowed("hosts allow = 10.1.", "allow hosts = 10.\nhosts deny = ALL"),
        r#"["10.1.0.0/16"]"#
    );
    assert_eq!(allowed("", "hosts allow = pc.example"), r#"["127.0.0.1/32", "::1/128"]"#);
    assert_eq!(
        key_of_share("", "hosts allow = 10.0.0.0/9\nhosts deny = 10.", "denied_networks"),
        r#"["10.128.0.0/9"]"#
    );
}

#[test]
fn a_restriction_that_cannot_be_enforced_closes_the_share() {
    for line in [
        "force user = nobody",
        "hosts deny = pc.example",
        "hosts allow = ALL EXCEPT pc.example",
        "invalid users = &netgroup",
        "vfs objects = worm",
        "include = /tank/%U.conf",
        "include = /tank/missing.conf",
        "available = no",
        "veto files = /%U/",
        "[global]\nbind interfaces only = yes",
    ] {
        assert_eq!(key_of_share("", line, "deny"), r#"["Everyone"]"#, "{line}");
    }
    assert_eq!(key_of_share("force user = nobody", "force user =\nguest ok = yes", "deny"), "");
}

#[test]
fn names_that_cannot_be_resolved_gain_no_rights() {
    assert_eq!(key_of_share("", "valid users = &netgroup", "read"), "[]");
    let lists = "valid users = @X\\staff\nwrite list = @X\\staff @X\\guests";
    assert_eq!(key_of_share("security = ads", lists, "full"), r"['X\staff']");
}

#[test]
fn every_error_is_named_with_its_line() {
    let error =
        convert("[a\nwritable = maybe\n[b]\ncreate mask = rw\ncopy = c").err().unwrap().to_string();
    for line in [1, 2, 4, 5] {
        assert!(error.contains(&format!("smb.conf:{line}: ")), "{error}");
    }
}

#[test]
fn a_file_that_includes_itself_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("include = {}\n", file.path().display()).repeat(50)).unwrap();
    assert!(SambaConfig::read(file.path()).err().unwrap().to_string().contains("include itself"));
}

#[test]
fn a_mutated_file_is_refused_or_gives_valid_toml() {
    let text = "[a]\npath=/tank/%U\nhosts deny=1. except ::/3\nwrite list=@\"b c\" %S\nveto files=/d/\nforce user=e";
    for position in 0..text.len() {
        for inserted in ["\n", "\\\n", "\"", "'", "\r", "\0", "é", "=", "]", "%", "."] {
            if let Ok(conversion) =
                convert(&[&text[..position], inserted, &text[position..]].concat())
            {
                conversion.settings_file().parse::<toml::Table>().unwrap();
                assert!(!conversion.report().contains(['\r', '\0']));
            }
        }
    }
}
