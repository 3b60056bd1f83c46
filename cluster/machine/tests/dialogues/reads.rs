//! Queries of the state, which stories use like nodes do.

use std::fmt::Write;

use holdfast_machine::state::State;
use holdfast_proto::types::{FileKey, NodeId, OpenId, VolumeId};

use crate::words::{self, Words};
use crate::{settings, show};

/// The result of a query. None: the line is a command.
pub fn answer(state: &State, words: &Words) -> Option<String> {
    Some(match words.name {
        "file" => {
            let file = state.file(words::file(words.numbered('f')));
            file.map_or("nothing\n".to_owned(), show::file_state)
        }
        "deadlines" => {
            let all = state.deadlines().count();
            format!("next {:?} of {all}, now {:?}\n", state.next_deadline(), state.time())
        }
        "breaks" => breaks(state, words::file(words.numbered('f'))),
        "deleting" => {
            let file = words::file(words.numbered('f'));
            let place = words::place(words.text("path")?);
            told(&[("it is being deleted", state.is_being_deleted(file, &place))])
        }
        "opens" => format!("{}\n", state.open_count()),
        "settings" => settings::show(state),
        "io" if words.has("may") => io(state, words),
        "life" => life(state, NodeId(words.numbered('n'))),
        "volume" => volume(state, VolumeId(words.numbered('v'))),
        _ => return None,
    })
}

/// What prevents an open from reading or writing: `io o1 may 0+10 write`.
fn io(state: &State, words: &Words) -> String {
    let open = OpenId(words.numbered('o'));
    let Some(file) = state.file_of(open) else { return "nothing\n".to_owned() };
    let range = words.bare.iter().find_map(|word| word.split_once('+')).unwrap();
    let offset = range.0.parse().unwrap();
    let length = range.1.parse().unwrap();
    let locked = state.lock_conflict(file, open, offset, length, words.has("write"));
    told(&[
        ("locked", locked),
        ("others cache", state.foreign_read_leases(file, open)),
        ("others are untold", state.foreign_untold_leases(file, open)),
        ("its listing is cached", state.is_listing_cached(open)),
        ("it goes", state.delete_pending(file)),
    ])
}

/// The nodes that may notify the holder of each lease of a file, and the notifications that are outstanding.
fn breaks(state: &State, file: FileKey) -> String {
    let mut told = String::new();
    for (id, _) in state.file(file).into_iter().flat_map(|file| file.leases()) {
        let lives = state.nodes().map(|(node, record)| record.life(node));
        let tellers: Vec<String> =
            lives.filter(|life| state.can_tell(id, *life)).map(show::life).collect();
        let reachable = if state.is_reachable(id) { "" } else { " (unreachable)" };
        let client = show::name(id.client_guid);
        let key = show::named(id.key);
        writeln!(told, "{client}/{key} by [{}]{reachable}", tellers.join(" ")).unwrap();
    }
    let to_close = show::broken(&state.unasked_to_close(file));
    let of_listing = show::broken(&state.untold_of_listing(file));
    writeln!(told, "to close:{to_close}; of its listing:{of_listing}").unwrap();
    told
}

fn volume(state: &State, volume: VolumeId) -> String {
    let mut shares = state.shares().filter(|share| share.settings.volume == volume);
    told(&[
        ("unfit", state.unfit_volume(volume).is_some()),
        ("available", shares.any(|share| state.is_available(&share.settings))),
        ("timed", state.is_timed(volume)),
        ("shares are timed", state.timed_volumes().contains(&volume)),
        ("something is due", state.has_deadlines()),
    ])
}

fn life(state: &State, node: NodeId) -> String {
    let Some(life) = state.node(node).map(|record| record.life(node)) else {
        return "nothing\n".to_owned();
    };
    let held = state.volumes_held_by(life).into_iter().map(|volume| format!("v{} ", volume.0));
    let facts = told(&[
        ("ended", state.has_ended(life)),
        ("counts", state.counts(life)),
        ("over by time", state.is_over_by_time(life)),
    ]);
    held.collect::<String>() + &facts
}

fn told(facts: &[(&str, bool)]) -> String {
    let so: Vec<&str> = facts.iter().filter(|(_, is_so)| *is_so).map(|(what, _)| *what).collect();
    if so.is_empty() { "nothing\n".to_owned() } else { so.join(", ") + "\n" }
}
