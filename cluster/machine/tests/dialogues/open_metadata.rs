//! Commands that only record something with an open.

use holdfast_machine::command::{AppInstance, AppInstanceVersion, Command, OpenRef};

use crate::words::{self, CommandLine};

pub fn command(open: OpenRef, words: &CommandLine) -> Command {
    match words.name {
        "effective" => Command::GrantBarrierPassed { open },
        "give-up" => Command::CloseDisconnected { open },
        "use" => Command::RecordOpenUsed { open },
        "resilient" => {
            Command::MakeResilient { open, timeout_millis: words.number("timeout").unwrap() }
        }
        "position" => Command::SetPosition {
            open,
            position: words.number("at").unwrap(),
            mode: words.number("mode").unwrap_or(0) as u32,
        },
        "search" => Command::RecordSearchPosition {
            open,
            pattern: words.bare[1].to_owned(),
            last_name: words.bare[2].to_owned(),
        },
        other => panic!("no command {other}"),
    }
}

/// Parses `app=vm`, or `app=vm:1.2` with a version.
pub fn app_instance(words: &CommandLine) -> Option<AppInstance> {
    let (id, version) = match words.text("app")?.split_once(':') {
        Some((id, version)) => (id, version.split_once('.')),
        None => (words.text("app")?, None),
    };
    let version = version.map(|(high, low)| AppInstanceVersion {
        high: high.parse().unwrap(),
        low: low.parse().unwrap(),
    });
    Some(AppInstance { id: words::guid(id), version })
}
