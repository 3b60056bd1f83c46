//! Every parameter that Samba 4.25 knows is taken over, known to be harmless, or closes its share.

use std::os::unix::fs::symlink;
use std::path::Path;

use holdfast_proto::types::VolumeId;
use tempfile::TempDir;

use super::super::parameter_tables::UNKNOWN;
use super::super::{SambaConfig, SambaConversion};

struct SambaParameter {
    name: &'static str,
    is_global: bool,
    default: &'static str,
    other_value: &'static str,
    verdict: &'static str,
}

fn parameters() -> Vec<SambaParameter> {
    let rows = include_str!("parameters-4.25.txt").lines().filter(|line| !line.starts_with('#'));
    let parameter = |row: &'static str| {
        let fields: Vec<&str> = row.split('|').map(str::trim).collect();
        let [name, section, default, other_value, verdict] = fields[..] else { panic!("{row}") };
        SambaParameter { name, is_global: section == "global", default, other_value, verdict }
    };
    rows.map(parameter).collect()
}

/// A volume whose directory `data` has a DFS link.
fn volume() -> TempDir {
    let volume = tempfile::Builder::new()
        .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o755))
        .tempdir_in("/tmp")
        .unwrap();
    std::fs::create_dir(volume.path().join("data")).unwrap();
    symlink(r"msdfs:server\share", volume.path().join("data/link")).unwrap();
    volume
}

/// Converts a member of a domain. `lines` follow the parameters of the share `data`.
fn convert(volume: &Path, lines: &str) -> SambaConversion {
    let text = format!(
        "security = ads\n[template]\npath = VOLUME\ncomment = copied\n[data]\npath = VOLUME/data\n{lines}"
    );
    let text = text.replace("VOLUME", volume.to_str().unwrap());
    let config = SambaConfig::parse(&text, Path::new("smb.conf")).unwrap();
    SambaConversion::new(config, None, &[(VolumeId(1), volume.to_owned())].into()).unwrap()
}

fn verdict(conversion: &SambaConversion, baseline: &SambaConversion) -> &'static str {
    let report = conversion.report();
    let settings: toml::Table = conversion.settings_file().parse().unwrap();
    let Some(share) = settings["share"].get(1) else { return "left out" };
    let denied = share.get("deny").and_then(toml::Value::as_array);
    if report.contains(UNKNOWN) {
        "unknown"
    } else if denied.is_some_and(|names| names.contains(&"Everyone".into())) {
        assert!(report.contains("[data] is CLOSED") && report.contains("To open"), "{report}");
        "closes"
    } else if conversion.settings_file() == baseline.settings_file() {
        "harmless"
    } else {
        "taken over"
    }
}

impl SambaParameter {
    /// The lines without which the parameter has no effect.
    fn precondition(&self) -> &'static str {
        match self.name {
            "read list" => "read only = no\n",
            "host msdfs" => "msdfs root = yes\n",
            _ => "",
        }
    }

    /// A global parameter follows the share, which repeats the default in vain: Samba ignores that line.
    fn lines(&self, value: &str) -> String {
        let SambaParameter { name, default, .. } = self;
        let header = if self.is_global {
            format!("{name} = {default}\n\n[global]\n")
        } else {
            String::new()
        };
        format!("{}{header}{name} = {value}\n\n", self.precondition())
    }
}

#[test]
fn every_parameter_is_taken_over_or_harmless_or_closes_its_share() {
    let volume = volume();
    let parameters = parameters();
    assert_eq!(parameters.len(), 545);
    let mut wrong = Vec::new();
    for parameter in parameters {
        let baseline = convert(volume.path(), parameter.precondition());
        let conversion = convert(volume.path(), &parameter.lines(parameter.other_value));
        let found = verdict(&conversion, &baseline);
        let report = conversion.report_json();
        let status = &report["parameters"].as_array().unwrap().last().unwrap()["status"];
        let is_misreported =
            (found == "taken over") != (status == "taken over") && found != "closes";
        if found != parameter.verdict || is_misreported {
            wrong
                .push(format!("{} = {}: {found}, {status}", parameter.name, parameter.other_value));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn no_default_changes_the_result() {
    let volume = volume();
    let mut wrong = Vec::new();
    for parameter in parameters().iter().filter(|it| !matches!(it.name, "path" | "directory")) {
        let baseline = convert(volume.path(), parameter.precondition());
        let conversion = convert(volume.path(), &parameter.lines(parameter.default));
        if verdict(&conversion, &baseline) != "harmless" {
            wrong.push(parameter.name);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
