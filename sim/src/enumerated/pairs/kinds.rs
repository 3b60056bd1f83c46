//! The kinds of requests that the enumeration pairs, as lines of a dialogue.
//!
//! They all concern one scene: the directory `d` has the files `a` and `b`, and the directory `e` is empty.

/// One kind of request.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct RequestKind {
    /// The name in reports and filters.
    pub name: &'static str,
    /// The CREATE of the open that the request uses. None if the request makes an open itself.
    pub open: Option<&'static str>,
    /// An operation on that open, without which the request would do nothing.
    pub preparation: Option<&'static str>,
    pub request: &'static str,
    /// What every observer does in addition, because only this kind needs it.
    pub observation: Observation,
}

/// Steps of the observing client `c2`.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Observation {
    /// Before the two requests.
    pub before: &'static [&'static str],
    /// After the second request, while the first one stalls.
    pub probes: &'static [&'static str],
    /// When both requests have ended.
    pub after: &'static [&'static str],
}

impl Observation {
    pub const NONE: Observation = Observation { before: &[], probes: &[], after: &[] };
}

impl RequestKind {
    /// True for a request that ends its client's session or tree connect, and so names no open.
    pub fn is_departure(&self) -> bool {
        ["logoff", "disconnect-tree", "drop"].contains(&self.request)
    }

    /// True if the request or its open has exactly this path.
    pub fn uses(&self, path: &str) -> bool {
        let lines = self.open.into_iter().chain([self.request]);
        lines.flat_map(str::split_whitespace).any(|word| word == path)
    }

    const fn after(self, preparation: &'static str) -> RequestKind {
        RequestKind { preparation: Some(preparation), ..self }
    }

    const fn observed(self, observation: Observation) -> RequestKind {
        RequestKind { observation, ..self }
    }
}

const FILE: &str = "open d/a access=rwd share=rwd write-dac";
const TEMPORARY_FILE: &str = "open d/a access=rwd share=rwd delete-on-close";
const FULL_DIRECTORY: &str = "open d directory access=rd share=rwd";
const EMPTY_DIRECTORY: &str = "open e directory access=rd share=rwd";
const TEMPORARY_FULL_DIRECTORY: &str = "open d directory access=rd share=rwd delete-on-close";
const TEMPORARY_EMPTY_DIRECTORY: &str = "open e directory access=rd share=rwd delete-on-close";

/// A name that is replaced is never missing.
const REPLACED_NAME: Observation =
    Observation { probes: &["c2 h30 stat d/b"], ..Observation::NONE };
/// The model judges a write time only in a query that overlaps no other request.
const FINAL_TIMES: Observation = Observation { after: &["c2 h31 stat d/a"], ..Observation::NONE };
/// Another open outlasts the one with delete-on-close, so that a pending deletion stays visible.
const OPEN_FULL_DIRECTORY: Observation = Observation {
    before: &["c2 h32 open d directory access=r share=rwd"],
    probes: &["c2 h32 query"],
    after: &["c2 h33 stat d"],
};
const OPEN_EMPTY_DIRECTORY: Observation = Observation {
    before: &["c2 h34 open e directory access=r share=rwd"],
    probes: &["c2 h34 query"],
    after: &["c2 h35 stat e"],
};

const fn on(name: &'static str, open: &'static str, request: &'static str) -> RequestKind {
    RequestKind { open: Some(open), ..create(name, request) }
}

const fn create(name: &'static str, request: &'static str) -> RequestKind {
    RequestKind { name, open: None, preparation: None, request, observation: Observation::NONE }
}

/// The first request of the triples with a refusal. Its open has no access that the lease of the second one denies.
pub(super) static SLOW_WRITE: RequestKind =
    on("write", "open d/a access=w share=rwd", "write 1..3 2");
pub(super) const LOCK: RequestKind = on("lock", FILE, "lock 1..3");
/// Only part of triples. Its grant waits for writes under way, and it keeps out opens for deletion without a break.
pub(super) static WRITE_SHARING_LEASE: RequestKind =
    create("open-read-lease", "open d/a access=r share=rw lease=R key=1");

/// Only part of a triple, in which it delays the deletion of its file.
pub(super) static STREAM_CLOSE: RequestKind =
    on("close-stream", "open d/a:s access=r share=rwd", "close");
pub(super) const STAT: RequestKind = create("stat", "stat d/a");

/// Listings are left out: they are no snapshots, so the model cannot judge one that overlaps a change.
pub(super) static KINDS: &[RequestKind] = &[
    on("close", FILE, "close with-size"),
    on("read", FILE, "read 0..3"),
    on("write", FILE, "write 1..3 2"),
    on("append", FILE, "append 3"),
    on("zero", FILE, "zero 0..2"),
    on("resize", FILE, "resize 1"),
    on("flush", FILE, "flush"),
    LOCK,
    on("unlock", FILE, "unlock 0..2").after("lock 0..2"),
    on("resilient", FILE, "resilient"),
    on("replace", FILE, "rename d/b replace").observed(REPLACED_NAME),
    on("rename", FILE, "rename e/a"),
    on("link", FILE, "link e/a"),
    on("delete", FILE, "delete"),
    on("undelete", FILE, "undelete").after("delete"),
    on("set-times", FILE, "touch 1").observed(FINAL_TIMES),
    on("set-read-only", FILE, "set attributes=r"),
    on("deny", FILE, "deny access=w"),
    on("query", FILE, "query"),
    on("close-temporary", TEMPORARY_FILE, "close"),
    on("logoff", TEMPORARY_FILE, "logoff"),
    on("disconnect-tree", TEMPORARY_FILE, "disconnect-tree"),
    on("drop", TEMPORARY_FILE, "drop"),
    on("rename-directory", FULL_DIRECTORY, "rename e/d"),
    on("replace-by-directory", EMPTY_DIRECTORY, "rename d/b replace").observed(REPLACED_NAME),
    on("delete-directory", EMPTY_DIRECTORY, "delete"),
    on("watch", EMPTY_DIRECTORY, "watch"),
    on("close-temporary-directory", TEMPORARY_EMPTY_DIRECTORY, "close"),
    on("logoff-empty-directory", TEMPORARY_EMPTY_DIRECTORY, "logoff")
        .observed(OPEN_EMPTY_DIRECTORY),
    on("drop-empty-directory", TEMPORARY_EMPTY_DIRECTORY, "drop").observed(OPEN_EMPTY_DIRECTORY),
    on("logoff-full-directory", TEMPORARY_FULL_DIRECTORY, "logoff").observed(OPEN_FULL_DIRECTORY),
    on("drop-full-directory", TEMPORARY_FULL_DIRECTORY, "drop").observed(OPEN_FULL_DIRECTORY),
    create("open-exclusive", "open d/a access=rw share=-"),
    create("open-leased", "open d/a access=rw share=rwd lease=RWH key=1"),
    create("overwrite", "overwrite-if d/a access=w share=rwd"),
    create("create-stream", "create d/a:s access=w share=rwd"),
    create("create", "create e/a access=w share=rwd"),
    create("create-directory", "create e/a directory access=r share=rwd"),
    create("open-directory", "open e directory access=r share=-"),
    STAT,
];
