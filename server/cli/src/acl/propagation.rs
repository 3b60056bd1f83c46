//! Walks the tree below a directory whose list has changed, and reports what does not follow it.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{bail, ensure};
use holdfast_admin::pb::{self, acl_exception::Kind};
use holdfast_admin::{AdminClient, AdminError};
use holdfast_system::input::printable;
use holdfast_terminal::CommandResult;
use tokio::time::Instant;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Paths that are printed for each kind of exception.
const EXAMPLES_MAX: usize = 5;

/// The files and directories with one kind of exception.
#[derive(Default)]
struct Exceptions {
    count: usize,
    examples: Vec<String>,
}

/// With `replaces_lists`, nothing keeps its own entries.
pub async fn run(
    client: &mut AdminClient,
    top: pb::PropagateAclRequest,
    replaces_lists: bool,
) -> CommandResult {
    let remedy = format!(
        "repeat the command with {} alone",
        if replaces_lists { "--recursive" } else { "--propagate" }
    );
    let mut requests = vec![top];
    let mut changed = 0;
    let mut failed = 0;
    let mut exceptions: BTreeMap<Kind, Exceptions> = BTreeMap::new();
    let mut reported_at = Instant::now();
    while let Some(request) = requests.pop() {
        let reply = match replaces_lists {
            true => client.propagate_acl(request.clone()).await,
            false => client.pass_on_acl(request.clone()).await,
        };
        let reply = match reply {
            Ok(reply) => reply,
            Err(AdminError::Refused(reason)) => {
                pb::PropagateAclReply { failures: vec![reason], ..Default::default() }
            }
            Err(error) => bail!("{error}. Only some lists are changed: {remedy}"),
        };
        changed += reply.changed;
        failed += reply.failures.len();
        reply.failures.iter().for_each(|failure| eprintln!("Not changed: {}", printable(failure)));
        for exception in reply.exceptions {
            let found = exceptions.entry(exception.kind()).or_default();
            found.count += 1;
            if found.examples.len() < EXAMPLES_MAX {
                found.examples.push(exception.path);
            }
        }
        if reply.after.is_some() {
            requests.push(pb::PropagateAclRequest { after: reply.after, ..request });
        }
        // A node of release 0.5.0 sends no descriptors.
        let descriptors = reply.former_descriptors.into_iter().chain(std::iter::repeat(Vec::new()));
        for (path, former_descriptor) in reply.subdirectories.into_iter().zip(descriptors) {
            requests.push(pb::PropagateAclRequest { path, after: None, former_descriptor });
        }
        if requests.is_empty() || reported_at.elapsed() > PROGRESS_INTERVAL {
            eprintln!("Lists replaced below the directory: {changed}");
            reported_at = Instant::now();
        }
    }
    print_exceptions(&exceptions);
    ensure!(
        failed == 0,
        "{failed} of the files and directories keep their rights. Remove the cause, and {remedy}"
    );
    Ok(())
}

fn print_exceptions(exceptions: &BTreeMap<Kind, Exceptions>) {
    for (kind, Exceptions { count, examples }) in exceptions {
        let meaning = match kind {
            Kind::Protected => "Inherit nothing, and are unchanged with all that they contain",
            Kind::OwnGrants => "Have own entries that allow, even against an inherited denial",
            Kind::UnixMode => {
                "Grant no more than their Unix mode, and keep the rights of its owner and group"
            }
            Kind::HardLinks => "Have several hard links, and inherit only denials",
        };
        eprintln!("{meaning}: {count}");
        examples.iter().for_each(|path| eprintln!("  {}", printable(path)));
        if *count > examples.len() {
            eprintln!("  and {} more", count - examples.len());
        }
    }
    if !exceptions.is_empty() {
        eprintln!("--recursive replaces their whole lists by inherited ones.");
    }
}
