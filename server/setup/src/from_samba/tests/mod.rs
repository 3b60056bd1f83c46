//! Conversions of small configurations. `tests/real_clients/from_samba.py` compares with a running Samba.

mod every_parameter;
mod names;

use std::os::unix::fs::symlink;
use std::path::Path;

use holdfast_proto::types::VolumeId;

use super::{SambaConfig, SambaConversion};

fn convert(text: &str) -> anyhow::Result<SambaConversion> {
    let config = SambaConfig::parse(text, Path::new("smb.conf"))?;
    SambaConversion::new(config, None, &[(VolumeId(1), "/tank".into())].into())
}

/// A key of the last share, as TOML.
fn key_of_share(global: &str, share: &str, key: &str) -> String {
    let conversion = convert(&format!("{global}\n[data]\npath = /tank/data\n{share}")).unwrap();
    key_of_last_share(&conversion, key)
}

fn key_of_last_share(conversion: &SambaConversion, key: &str) -> String {
    let table: toml::Table = conversion.settings_file().parse().unwrap();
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
        "a parameter of the future = yes",
        "[global]\na parameter of the future = yes",
        "some_module:option = yes",
        "vfs objects = acl_xattr\nacl_xattr:ignore system acls = true",
        "vfs objects = acl_xattr\nacl_xattr:default acl style = windows",
        "[global]\nsecurity = ads\nidmap config EXAMPLE : backend = nss",
        "[global]\nsecurity = ads\nidmap config * : read only = yes",
        "[global]\nsecurity = ads\nwinbind:ignore domains = OTHER",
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

#[test]
fn a_restriction_that_had_no_effect_closes_nothing() {
    for global in [
        "acl_xattr:ignore system acls = yes",
        "allow trusted domains = no\nidmap config EXAMPLE : backend = ad",
        "security = ads\nidmap config EXAMPLE : backend = rid\nidmap config EXAMPLE : range = 10000-999999",
    ] {
        assert_eq!(key_of_share(global, "", "deny"), "", "{global}");
    }
}

#[test]
fn acls_outlast_a_chmod_if_samba_ignored_system_acls() {
    let kept = |global| key_of_share(global, "vfs objects = acl_xattr", "keep_acls_after_chmod");
    assert_eq!((&*kept("acl_xattr : Ignore System ACLs = 1"), &*kept("")), ("true", ""));
}

#[test]
fn a_second_except_admits_nobody_again() {
    let hosts = "hosts allow = 10.0.0.0/8 EXCEPT 10.128.0.0/9 EXCEPT 10.200.0.1";
    assert_eq!(
        key_of_share("", hosts, "allowed_networks"),
        r#"["10.0.0.0/9", "127.0.0.1/32", "::1/128"]"#
    );
}

#[test]
fn a_file_without_a_share_gives_no_settings() {
    for text in ["", "# nothing\n", "root:x:0:0::/root:/bin/sh", "[global]\nworkgroup = A"] {
        let error = convert(text).err().unwrap().to_string();
        assert!(error.contains("smb.conf defines no share"), "{error}");
    }
    for (text, reason) in [
        ("[Unit]\nDescription=Samba", "[Unit] is left out: it has no absolute path"),
        ("[data]\npath = /elsewhere", "pass --volume"),
    ] {
        let error = convert(text).err().unwrap().to_string();
        assert!(error.contains("nothing was written") && error.contains(reason), "{error}");
    }
}

#[test]
fn the_report_warns_of_sambas_defaults_unless_they_were_changed() {
    for (default, changed, remedy) in [
        ("", "server signing = mandatory", "accept_unsigned = true"),
        ("server signing = disabled", "server signing = required", "accept_unsigned = true"),
        ("", "sync always = true", "continuously_available = false"),
        ("", "posix locking = no", "byte-range locks"),
        ("security = ads", "", "--ntlm all-users"),
        (
            "vfs objects = fruit",
            "vfs objects = fruit\nfruit:metadata = stream\nfruit:resource = stream",
            "import-mac-metadata",
        ),
    ] {
        let warns = |global| {
            let report = convert(&format!("{global}\n[data]\npath = /tank")).unwrap().report();
            report.lines().any(|line| line.starts_with("Warning: ") && line.contains(remedy))
        };
        assert!(warns(default) && !warns(changed), "{remedy}");
    }
}

#[test]
fn usershares_are_named_although_no_parameter_switches_them_on() {
    let state = tempfile::tempdir().unwrap();
    let global = format!("state directory = {}", state.path().display());
    let report =
        |more| convert(&format!("{global}\n{more}\n[data]\npath = /tank")).unwrap().report();
    assert!(!report("").contains("net usershare"));
    std::fs::create_dir(state.path().join("usershares")).unwrap();
    for name in ["scans", "photos"] {
        std::fs::write(state.path().join("usershares").join(name), "#VERSION 2\n").unwrap();
    }
    let warning = "usershares are left out: photos, scans.";
    assert!(report("").contains(warning));
    for no_share in ["", "[elsewhere]\npath = /elsewhere"] {
        let error = convert(&format!("{global}\n{no_share}")).err().unwrap();
        assert!(error.to_string().contains(warning), "{error}");
    }
    assert!(!report("usershare max shares = 0").contains("net usershare"));
}

#[test]
fn msdfs_links_at_any_depth_become_dfs_links() {
    let volume = tempfile::tempdir().unwrap();
    std::fs::create_dir(volume.path().join("teams")).unwrap();
    for (name, target) in [
        ("archive", r"msdfs:old\archive"),
        ("teams/sales", r"MSDFS:\\a\sales\2026,b/sales/"),
        ("teams/up", ".."),
        ("broken", "msdfs:server"),
    ] {
        symlink(target, volume.path().join(name)).unwrap();
    }
    let text = format!("[data]\npath = {}\nmsdfs root = yes", volume.path().display());
    let config = SambaConfig::parse(&text, Path::new("smb.conf")).unwrap();
    let volumes = [(VolumeId(1), volume.path().to_owned())].into();
    let conversion = SambaConversion::new(config, None, &volumes).unwrap();
    assert_eq!(
        key_of_last_share(&conversion, "dfs_links"),
        r#"{ archive = ['\\old\archive'], "teams/sales" = ['\\a\sales\2026', '\\b\sales'] }"#
    );
    assert!(conversion.report().contains(r#"DFS link "broken""#));
}

#[test]
fn only_homes_is_reached_by_the_users_name() {
    assert_eq!(key_of_share("", "path = /tank/profiles/%U", "by_user_name"), "false");
    assert_eq!(key_of_share("", "[homes]\npath = /tank/%S", "by_user_name"), "true");
    assert_eq!(key_of_share("", "[homes]\npath = /tank/common", "by_user_name"), "true");
    assert_eq!(key_of_share("", "", "by_user_name"), "");
}

#[test]
fn users_of_a_domain_find_their_homes() {
    let member = "security = ads\nworkgroup = example\ntemplate homedir = /tank/%D/%U";
    for (share, path, domain, deny) in [
        ("[homes]", r#""EXAMPLE""#, r#""EXAMPLE""#, ""),
        ("path = /tank/homes/%U", r#""homes""#, r#""EXAMPLE""#, ""),
        ("path = /tank/homes/%U@%D", r#""homes""#, "", ""),
        ("path = /tank/homes/%u", r#""homes""#, r#""EXAMPLE""#, r#"["Everyone"]"#),
    ] {
        let found = ["path", "home_domain", "deny"].map(|key| key_of_share(member, share, key));
        assert_eq!(found, [path, domain, deny], "{share}");
    }
}

#[test]
fn an_acl_that_samba_ignored_closes_the_share() {
    let volume = tempfile::tempdir().unwrap();
    let flags = rustix::fs::XattrFlags::empty();
    // Only root can store the attribute.
    let has_acl = rustix::fs::setxattr(volume.path(), "security.NTACL", b"acl", flags).is_ok();
    for (modules, is_ignored) in [("", has_acl), ("acl_xattr", false)] {
        let text = format!("[data]\npath = {}\nvfs objects = {modules}", volume.path().display());
        let config = SambaConfig::parse(&text, Path::new("smb.conf")).unwrap();
        let volumes = [(VolumeId(1), volume.path().to_owned())].into();
        let report = SambaConversion::new(config, None, &volumes).unwrap().report();
        assert_eq!(report.contains("has an ACL, which Samba ignored"), is_ignored, "{report}");
    }
}
