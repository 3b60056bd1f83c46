//! Every reader accepts files as people save them, and refuses endless input.

use std::fs::File;

use crate::support::{TestHost, assert_failure, assert_success, encoding_variants, program};

#[test]
fn a_configuration_file_is_read_however_it_was_saved() {
    let host = TestHost::new();
    let clean = host.read("node.toml");
    let expected = assert_success(host.run("config check node.toml"));
    for (form, bytes) in encoding_variants(&clean) {
        host.write("node.toml", bytes);
        assert_eq!(assert_success(host.run("config check node.toml")), expected, "{form}");
    }
    host.write("node.toml", clean.chars().map(|latin_1| latin_1 as u8).collect::<Vec<_>>());
    assert_failure(host.run("config check node.toml"), "node.toml:3: save the file as UTF-8");
}

#[test]
fn a_plan_is_read_however_it_was_saved() {
    let host = TestHost::new();
    for (_, bytes) in encoding_variants("# Zürich\nrounds = 2\nfaults = [{ crahs = {} }]\n") {
        host.write("plan.toml", bytes);
        assert_failure(
            host.run("chaos --plan plan.toml -- true"),
            "plan.toml:3: there is no fault",
        );
    }
    host.write("plan.toml", b"rounds = 2\n# Z\xfcrich\n");
    assert_failure(host.run("chaos --plan plan.toml -- true"), "line 2: save the file as UTF-8");
}

#[test]
fn every_unknown_key_is_reported_with_its_line() {
    let host = TestHost::new();
    let keys: String = (0..60_000).map(|number| format!("key{number} = 1\n")).collect();
    host.write("node.toml", keys + &host.read("node.toml"));
    // Counting the lines anew for each key would take minutes of CPU time.
    let limited = "ulimit -t 20; exec \"$0\" config check node.toml";
    let output = host.command("sh").args(["-c", limited, &program()]).output().unwrap();
    let message = assert_failure(output, "node.toml:60000: key59999: there is no such setting");
    assert_eq!(message.lines().count(), 60_000);
}

#[test]
fn a_password_is_read_however_it_was_saved() {
    let host = TestHost::serving();
    let hash = || {
        assert_success(host.run("cluster export settings.toml"));
        let settings = host.read("settings.toml");
        settings.lines().find(|line| line.starts_with("password_hash")).unwrap().to_owned()
    };
    assert_success(host.run_with_input("user add jane", "pässword\n"));
    let expected = hash();
    for (form, bytes) in encoding_variants("pässword\nsecond line\n") {
        let output = host.run_with_input("user passwd jane", bytes);
        if form == "trailing blanks" {
            // Blanks belong to a password, and a tab cannot be part of one.
            assert_failure(output, "no control characters");
        } else if form == "CR" {
            // The CR may as well be a part of the password, which must not be cut there.
            assert_failure(output, "carriage return");
        } else {
            assert_success(output);
            assert_eq!(hash(), expected, "{form}");
        }
    }
    assert_failure(
        host.run_with_input("user passwd jane", b"p\xe4ssword\n"),
        "save the file as UTF-8",
    );
}

#[test]
fn endless_input_is_refused_under_a_memory_limit() {
    let host = TestHost::serving();
    let with_certificates =
        host.read("node.toml").replace("[cluster]", "[cluster]\ncertificates = \"certificates\"");
    host.write("new.toml", with_certificates.replace("\"node\"", "\"new\""));
    assert_success(host.run("cluster init --config new.toml --authority authority"));
    std::fs::remove_file(host.path("certificates/authorities.pem")).unwrap();
    std::os::unix::fs::symlink("/dev/zero", host.path("certificates/authorities.pem")).unwrap();
    let joining = with_certificates.replace("\"node\"", "\"joining\"");
    host.write("joining.toml", joining.replace("\"certificates\"", "\"fetched\""));
    for (arguments, limit) in [
        ("config check /dev/zero", "a configuration file has at most 1 MiB"),
        ("serve --config /dev/zero", "a configuration file has at most 1 MiB"),
        ("chaos --plan /dev/zero -- true", "a plan has at most 1 MiB"),
        ("cluster import /dev/zero", "a settings file has at most 60 MiB"),
        ("user import /dev/zero", "a list of users has at most 4 MiB"),
        ("domain keytab /dev/zero", "a keytab has at most 1 MiB"),
        ("user add jane", "a password has at most 4 KiB"),
        ("cluster init --config joining.toml --join --token", "a token has at most 4 KiB"),
        ("serve --config new.toml", "a certificate file has at most 1 MiB"),
    ] {
        let limited = format!("ulimit -d 800000; exec \"$0\" {arguments}");
        let mut command = host.command("sh");
        command.args(["-c", &limited, &program()]).stdin(File::open("/dev/zero").unwrap());
        assert_failure(command.output().unwrap(), limit);
    }
}
