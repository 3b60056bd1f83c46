//! `holdfast apply`.

use std::process::Output;

use crate::support::{TestHost, assert_failure, assert_success, encoding_variants};

const FILE: &str = r#"format = 1
[[user]]
name = "jane"
groups = ["S-1-5-32-544"]
[[user]]
name = "joe"
password_hash = "000102030405060708090a0b0c0d0e0f"
[[group]]
name = "staff"
members = ["jane", "joe"]
[[share]]
name = "plans"
path = ""
change = ["staff"]
deny_write = ["joe"]
allowed_networks = ["192.0.2.7/24"]
recycle_days = 30
[end]
"#;

fn apply(host: &TestHost, content: impl AsRef<[u8]>, options: &str) -> Output {
    host.write("settings.toml", content);
    host.run(&format!("apply settings.toml {options}"))
}

/// All settings, with their secrets.
fn settings(host: &TestHost) -> String {
    assert_success(host.run("cluster export export.toml"));
    host.read("export.toml")
        .split_inclusive('\n')
        .filter(|line| !line.starts_with("entry"))
        .collect()
}

#[test]
fn a_second_run_changes_nothing_and_neither_does_an_export() {
    let host = TestHost::serving();
    assert!(
        assert_success(apply(&host, FILE, "--dry-run")).ends_with("4 changes would be made.\n")
    );
    assert!(assert_success(apply(&host, FILE, "--yes")).ends_with("4 changes made.\n"));
    assert_success(host.run_with_input("user passwd jane", "secret\n"));
    assert_success(host.run("cluster export --without-secrets public.toml"));
    let public = host.read("public.toml");
    assert!(
        public.contains(r#"change = ["staff"]"#)
            && !public.contains("hash")
            && !public.contains("keys"),
        "{public}"
    );
    let exports = [("public", public.into_bytes()), ("secret", settings(&host).into_bytes())];
    for (name, content) in encoding_variants(FILE).into_iter().chain(exports) {
        assert_eq!(assert_success(apply(&host, content, "--delete")), "No changes.\n", "{name}");
    }
}

#[test]
fn differences_are_shown_without_secrets_and_an_empty_list_opens_nothing() {
    let host = TestHost::serving();
    assert_success(apply(&host, FILE, "--yes"));
    let edited = FILE
        .replace("= 30", "= 7")
        .replace("0e0f", "eeff")
        .replace(r#"["staff"]"#, "[]")
        .replace(r#"["joe"]"#, "[]");
    let shown = assert_success(apply(&host, edited, "--yes"));
    for line in ["recycle_days: 30 -> 7", "password_hash changes", r#"deny = ["Everyone"]"#] {
        assert!(shown.contains(line) && !shown.contains("0a0b"), "{shown}");
    }
}

#[test]
fn only_a_complete_file_with_the_flag_deletes() {
    let host = TestHost::serving();
    assert_success(apply(&host, FILE, "--yes"));
    let before = settings(&host);
    assert!(assert_success(apply(&host, "format = 1", "--yes")).contains("keep     user \"joe\""));
    assert_failure(apply(&host, "format = 1", "--yes --delete"), "needs [end]");
    assert_eq!(settings(&host), before);
    assert_success(apply(&host, "format = 1\n[end]", "--yes --delete"));
    assert!(!settings(&host).contains("[["));
}

#[test]
fn every_error_is_named_with_its_line_and_nothing_changes() {
    let host = TestHost::serving();
    let before = settings(&host);
    let syntax = [(3, "name = jane"), (17, "recycle_days 30")];
    let types = [
        (7, "password_hash = \"1\""),
        (12, "name = 1"),
        (15, "denny = []"),
        (16, "allowed_networks = [\"x\"]"),
    ];
    let meanings = [
        (4, "groups = [\"x\"]"),
        (10, "members = [\"jim\"]"),
        (13, "path = \"missing\""),
        (14, "change = [\"stuff\"]"),
        (17, "recycle_days = 0"),
    ];
    for edits in [&syntax[..], &types, &meanings] {
        let mut lines: Vec<&str> = FILE.lines().collect();
        edits.iter().for_each(|(number, line)| lines[number - 1] = line);
        for (number, _) in edits {
            assert_failure(apply(&host, lines.join("\n"), "--yes"), &format!("line {number}: "));
        }
    }
    assert_eq!(settings(&host), before);
}

#[test]
fn spellings_that_would_mean_something_else_are_refused_with_the_right_one() {
    let host = TestHost::serving();
    let with = |line: &str| apply(&host, FILE.replace("recycle_days = 30", line), "--yes");
    for (line, advice) in [
        (r#"forbidden_names = ["*.exe, *.bat"]"#, r#"write ["*.exe", "*.bat"]"#),
        (r#"hidden_names = ["*.tmp;*.bak"]"#, r#"write ["*.tmp", "*.bak"]"#),
        (r#"deny = ["OFFICE\nina"]"#, r"Use single quotes: 'OFFICE\nina'"),
        (r#"dfs_links = { old = ["\\server\temp"] }"#, r"Use single quotes: '\\server\temp'"),
    ] {
        assert!(assert_failure(with(line), advice).contains("line 17"), "{line}");
    }
    assert_success(with(r#"comment = "one\ttwo""#));
    assert_failure(host.run("share set plans --forbidden-names *.exe;*.bat"), "'*.exe,*.bat'");
}
