//! The kinds of requests that the enumeration pairs, as lines of a dialogue.
//!
//! They all concern one scene: the directory `d` has the files `a` and `b`, and the directory `e` is empty.

/// One kind of request.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct RequestKind {
    /// The CREATE of the open that the request uses. None if the request makes an open itself.
    pub open: Option<&'static str>,
    /// An operation on that open, without which the request would do nothing.
    pub preparation: Option<&'static str>,
    pub request: &'static str,
}

impl RequestKind {
    /// True for a request that ends its client's session or tree connect, and so names no open.
    pub fn is_departure(&self) -> bool {
        DEPARTURES.contains(&self.request)
    }
}

const DEPARTURES: [&str; 3] = ["logoff", "disconnect-tree", "drop"];

const FILE: &str = "open d/a access=rwd share=rwd write-dac";
const TEMPORARY_FILE: &str = "open d/a access=rwd share=rwd delete-on-close";
const FULL_DIRECTORY: &str = "open d directory access=rd share=rwd";
const EMPTY_DIRECTORY: &str = "open e directory access=rd share=rwd";
const TEMPORARY_DIRECTORY: &str = "open e directory access=rd share=rwd delete-on-close";

const fn on(open: &'static str, request: &'static str) -> RequestKind {
    RequestKind { open: Some(open), preparation: None, request }
}

const fn after(preparation: &'static str, request: &'static str) -> RequestKind {
    RequestKind { open: Some(FILE), preparation: Some(preparation), request }
}

const fn create(request: &'static str) -> RequestKind {
    RequestKind { open: None, preparation: None, request }
}

/// Listings are left out: they are no snapshots, so the model cannot judge one that overlaps a change.
pub(super) static KINDS: &[RequestKind] = &[
    on(FILE, "close with-size"),
    on(FILE, "read 0..3"),
    on(FILE, "write 1..3 2"),
    on(FILE, "append 3"),
    on(FILE, "zero 0..2"),
    on(FILE, "resize 1"),
    on(FILE, "flush"),
    on(FILE, "lock 1..3"),
    after("lock 0..2", "unlock 0..2"),
    on(FILE, "resilient"),
    on(FILE, "rename d/b replace"),
    on(FILE, "rename e/a"),
    on(FILE, "link e/a"),
    on(FILE, "delete"),
    after("delete", "undelete"),
    on(FILE, "touch 1"),
    on(FILE, "set attributes=r"),
    on(FILE, "deny access=w"),
    on(FILE, "query"),
    on(TEMPORARY_FILE, "close"),
    on(TEMPORARY_FILE, DEPARTURES[0]),
    on(TEMPORARY_FILE, DEPARTURES[1]),
    on(TEMPORARY_FILE, DEPARTURES[2]),
    on(FULL_DIRECTORY, "rename e/d"),
    on(EMPTY_DIRECTORY, "delete"),
    on(EMPTY_DIRECTORY, "watch"),
    on(TEMPORARY_DIRECTORY, "close"),
    create("open d/a access=rw share=-"),
    create("open d/a access=rw share=rwd lease=RWH key=1"),
    create("overwrite-if d/a access=w share=rwd"),
    create("create d/a:s access=w share=rwd"),
    create("create e/a access=w share=rwd"),
    create("create e/a directory access=r share=rwd"),
    create("open e directory access=r share=-"),
    create("stat d/a"),
];
