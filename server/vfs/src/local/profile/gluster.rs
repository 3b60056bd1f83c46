//! The caches of a GlusterFS mount. The mount table does not show them, but the client describes itself in the virtual
//! directory `.meta` at the mount point.

use std::fs;
use std::io::Read;
use std::ops::RangeInclusive;
use std::path::Path;

use holdfast_system::mounts::MountEntry;

/// The client treats the seconds of a Unix time as unsigned.
pub(super) const TIME_RANGE_SECONDS: RangeInclusive<i64> = 0..=i64::MAX;

/// Maximum number of bytes that are read from a file in `.meta`. A graph has about 1 KiB for each brick.
const META_MAX: u64 = 16 << 20;

const MOUNT_OPTIONS: &str =
    "attribute-timeout=0,entry-timeout=0,negative-timeout=0,direct-io-mode=enable";

/// The translators that reply from a cache or delay an operation, each with the volume option that loads it.
const CACHING_TRANSLATORS: [(&str, &str); 8] = [
    ("performance/quick-read", "performance.quick-read"),
    ("performance/io-cache", "performance.io-cache"),
    ("performance/read-ahead", "performance.read-ahead"),
    ("performance/write-behind", "performance.write-behind"),
    ("performance/md-cache", "performance.stat-prefetch"),
    ("performance/open-behind", "performance.open-behind"),
    ("performance/readdir-ahead", "performance.readdir-ahead"),
    ("performance/nl-cache", "performance.nl-cache"),
];

/// The caches that are on. What `.meta` does not show, as in a bind mount of a subdirectory, is left to the coherence
/// test.
pub(super) fn problems(mount: &MountEntry) -> Vec<String> {
    let meta = mount.mount_point.join(".meta");
    // The FUSE translator is called "master" before GlusterFS 10.
    let fuse =
        ["root", "master"].map(|name| meta.join(name)).into_iter().find(|path| path.is_dir());
    let mut problems = fuse.map(|fuse| mount_problems(&fuse)).unwrap_or_default();
    let graph = read_meta(&meta.join("graphs/active/volfile"));
    for (translator, option) in CACHING_TRANSLATORS {
        if graph.lines().any(|line| line.trim().strip_prefix("type ") == Some(translator)) {
            problems.push(format!("{option} is on"));
        }
    }
    problems
}

fn mount_problems(fuse: &Path) -> Vec<String> {
    let state = read_meta(&fuse.join("private"));
    let setting = |name: &str| {
        let mut values = state.lines().filter_map(|line| line.strip_prefix(name));
        values.find_map(|rest| rest.strip_prefix(" = ")?.trim().parse::<f64>().ok())
    };
    let negative_timeout = read_meta(&fuse.join("options/negative-timeout")).trim().parse().ok();
    let timeouts = [
        ("attribute-timeout", setting("attribute_timeout")),
        ("entry-timeout", setting("entry_timeout")),
        ("negative-timeout", negative_timeout),
    ];
    let mut problems = Vec::new();
    for (option, seconds) in timeouts {
        if seconds.is_some_and(|seconds| seconds > 0.0) {
            problems.push(format!("{option} is not 0"));
        }
    }
    if setting("direct_io_mode").is_some_and(|mode| mode != 1.0) {
        problems.push("direct-io-mode is not enabled".to_owned());
    }
    problems
}

/// The content of a file in `.meta`; empty if this mount does not have it.
fn read_meta(path: &Path) -> String {
    let mut text = String::new();
    let read = fs::File::open(path).and_then(|file| file.take(META_MAX).read_to_string(&mut text));
    if let Err(error) = read {
        tracing::debug!(path = %path.display(), %error, "GlusterFS does not describe its mount");
    }
    text
}

/// The options and commands that switch all caches off.
pub(super) fn remedy(mount: Option<&MountEntry>) -> String {
    // The source is SERVER:VOLUME or SERVER:/VOLUME, perhaps followed by a subdirectory.
    let path = mount.and_then(|mount| mount.source.rsplit_once(':')).map(|(_, path)| path);
    let volume = path.and_then(|path| path.split('/').find(|name| !name.is_empty()));
    let options = CACHING_TRANSLATORS.map(|(_, option)| format!("{option} off")).join(" ");
    format!(
        "run \"gluster volume set {} {options}\", and mount the volume on every host with \"-o \
         {MOUNT_OPTIONS}\"",
        volume.unwrap_or("VOLUME")
    )
}
