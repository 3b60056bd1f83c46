//! Queries of the state, which dialogues use like nodes do.

use std::fmt::Write;

use holdfast_machine::state::ClusterState;
use holdfast_proto::types::{FileKey, NodeId, OpenId, VolumeId};

use crate::words::{self, CommandLine};
use crate::{settings, show};

/// The result of a query. None: the line is a command.
pub fn query(state: &ClusterState, words: &CommandLine) -> Option<String> {
    Some(match words.name {
        "file" => {
            let file = state.file(words::file(words.numbered('f')));
            file.map_or("nothing\n".to_owned(), |file| show::file_state(state, file))
        }
        "deadlines" => {
            let all = state.deadlines().count();
            format!("next {:?} of {all}, now {:?}\n", state.next_deadline(), state.time())
        }
        "breaks" => breaks(state, words::file(words.numbered('f'))),
        "deleting" => {
            let file = words::file(words.numbered('f'));
            let location = state.deletion_in_progress(file);
            format!("{}\n", location.map_or("nothing", |location| &location.path))
        }
        "opens" => format!("{}\n", state.open_count()),
        "settings" => settings::show(state),
        "io" if words.has("may") => io(state, words),
        "life" => incarnation(state, NodeId(words.numbered('n'))),
        "volume" => volume(state, VolumeId(words.numbered('v'))),
        _ => return None,
    })
}

/// What prevents an open from reading or writing: `io o1 may 0+10 write`.
fn io(state: &ClusterState, words: &CommandLine) -> String {
    let open = OpenId(words.numbered('o'));
    let Some(file) = state.file_of_open(open) else { return "nothing\n".to_owned() };
    let range = words.bare.iter().find_map(|word| word.split_once('+')).unwrap();
    let offset = range.0.parse().unwrap();
    let length = range.1.parse().unwrap();
    let locked = state.lock_conflict(file, open, offset, length, words.has("write"));
    list_true_facts(&[
        ("locked", locked),
        ("others cache", state.has_read_leases_to_break(file, open)),
        ("others are untold", state.has_unsent_read_breaks(file, open)),
        ("its listing is cached", state.is_listing_cached(open)),
        ("it goes", state.delete_pending(file)),
    ])
}

/// The nodes that may notify the holder of each lease of a file, and the notifications that are outstanding.
fn breaks(state: &ClusterState, file: FileKey) -> String {
    let mut output = String::new();
    for (id, _) in state.file(file).into_iter().flat_map(|file| file.leases()) {
        let incarnations = state.nodes().map(|(node, record)| record.node_incarnation(node));
        let notifiers: Vec<String> = incarnations
            .filter(|incarnation| state.can_send_break(id, *incarnation))
            .map(show::incarnation)
            .collect();
        let reachable = if state.is_lease_reachable(id) { "" } else { " (unreachable)" };
        let client = show::name(id.client_guid);
        let key = show::lease_name(id.key);
        writeln!(output, "{client}/{key} by [{}]{reachable}", notifiers.join(" ")).unwrap();
    }
    let to_close = show::broken(&state.unsent_handle_breaks(file));
    let of_listing = show::broken(&state.pending_listing_breaks(file));
    writeln!(output, "to close:{to_close}; of its listing:{of_listing}").unwrap();
    output
}

fn volume(state: &ClusterState, volume: VolumeId) -> String {
    let mut shares = state.shares().filter(|share| share.settings.volume == volume);
    list_true_facts(&[
        ("unfit", state.unfit_volume(volume).is_some()),
        ("available", shares.any(|share| state.is_continuously_available(&share.settings))),
        ("timed", state.is_timed(volume)),
        ("shares are timed", state.timed_volumes().contains(&volume)),
        ("something is due", state.has_deadlines()),
    ])
}

fn incarnation(state: &ClusterState, node: NodeId) -> String {
    let Some(incarnation) = state.node(node).map(|record| record.node_incarnation(node)) else {
        return "nothing\n".to_owned();
    };
    let held =
        state.volumes_used_by(incarnation).into_iter().map(|volume| format!("v{} ", volume.0));
    let facts = list_true_facts(&[
        ("ended", state.has_ended(incarnation)),
        ("counts", state.is_active(incarnation)),
        ("over by time", state.can_be_fenced_by_time(incarnation)),
    ]);
    held.collect::<String>() + &facts
}

fn list_true_facts(facts: &[(&str, bool)]) -> String {
    let true_facts: Vec<&str> =
        facts.iter().filter(|(_, holds)| *holds).map(|(what, _)| *what).collect();
    if true_facts.is_empty() { "nothing\n".to_owned() } else { true_facts.join(", ") + "\n" }
}
