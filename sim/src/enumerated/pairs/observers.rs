//! How a client of a third node notices what the two requests of a pair have done.

use super::kinds::{LOCK, Observation, RequestKind, WRITE_SHARING_LEASE};

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Observer {
    pub name: &'static str,
    pub observation: Observation,
}

/// CREATEs that a server can refuse from its storage alone, until a change has happened.
const OLD_NAME_PROBE: &str = "c2 h21 create d/a access=r share=rwd";
const NEW_NAME_PROBE: &str = "c2 h22 open e/a access=r share=rwd";
const PLAIN_OPEN: &str = "c2 h20 open d/a access=r share=rwd";
const SIZE_PROBE: &str = "c2 h20 query pipelined";

const fn observer(
    name: &'static str,
    before: &'static [&'static str],
    probes: &'static [&'static str],
) -> Observer {
    Observer { name, observation: Observation { before, probes, after: &[] } }
}

/// The observers of every pair.
pub(super) static OBSERVERS: [Observer; 3] = [
    observer(
        "names",
        &[],
        &[
            OLD_NAME_PROBE,
            // A lease shows whatever disturbs its file afterwards.
            "c2 h22 open e/a access=r share=rwd lease=RH key=22",
            "c2 h23 open d/a:s access=r share=rwd",
        ],
    ),
    observer(
        "lease",
        &["c2 h20 open d/a access=r share=rwd lease=R key=20"],
        &["c2 h20 query", "c2 h20 read 0..4 pipelined", NEW_NAME_PROBE],
    ),
    observer(
        "watch",
        &[
            "c2 h20 open . directory access=r share=rwd",
            "c2 h20 watch tree",
            "c2 h24 open d directory access=r share=rwd lease=R key=24",
        ],
        &[OLD_NAME_PROBE, NEW_NAME_PROBE],
    ),
];

/// Grants that wait for a stalled WRITE, each with a third request that the grant refuses. After that refusal the grant has
/// taken effect, and so has the WRITE before it: the observer must not see the old size.
pub(super) static REFUSED_OBSERVERS: [(&RequestKind, Observer); 3] = [
    (&LOCK, observer("refused-read", &[PLAIN_OPEN], &["c2 h20 read 1..2", SIZE_PROBE])),
    (&LOCK, observer("refused-lock", &[PLAIN_OPEN], &["c2 h20 lock 1..2", SIZE_PROBE])),
    (
        &WRITE_SHARING_LEASE,
        observer(
            "refused-open",
            &[PLAIN_OPEN],
            &["c2 h21 open d/a access=d share=rwd", SIZE_PROBE],
        ),
    ),
];

/// Deletes the file under its own directory lease while a stream is open. That lease must break, because the name goes later.
pub(super) static DELETER: Observer = observer(
    "deleter",
    &[
        "c2 h23 create d/a:s access=r share=rwd",
        "c2 h23 close",
        "c2 h24 open d directory access=r share=rwd lease=R key=24",
        "c2 h20 open d/a access=rd share=rwd lease=R key=20 parent=24 delete-on-close",
    ],
    // The second probe shows that the stream was still open after this close.
    &["c2 h20 close", OLD_NAME_PROBE],
);
