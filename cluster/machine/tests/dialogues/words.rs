//! The words of a command line: bare words and `name=value` pairs.

use std::collections::BTreeMap;

use holdfast_machine::command::{
    ClusterCommand, Command, FileLocation, LeaseRequest, LockRange, ShareSettings,
};
use holdfast_proto::types::{AccessMask, FileKey, Guid, LeaseState, ShareAccess, Sid, VolumeId};

pub struct CommandLine<'a> {
    pub name: &'a str,
    pub bare: Vec<&'a str>,
    pairs: BTreeMap<&'a str, &'a str>,
}

impl<'a> CommandLine<'a> {
    pub fn parse(line: &'a str) -> CommandLine<'a> {
        let mut parts = line.split_whitespace();
        let name = parts.next().unwrap();
        let mut words = CommandLine { name, bare: Vec::new(), pairs: BTreeMap::new() };
        for part in parts {
            match part.split_once('=') {
                Some((key, value)) => {
                    words.pairs.insert(key, value);
                }
                None => words.bare.push(part),
            }
        }
        words
    }

    pub fn has(&self, word: &str) -> bool {
        self.bare.contains(&word)
    }

    pub fn text(&self, key: &str) -> Option<&'a str> {
        self.pairs.get(key).copied()
    }

    pub fn number(&self, key: &str) -> Option<u64> {
        self.text(key).map(|text| text.parse().unwrap_or_else(|_| panic!("{key}={text}")))
    }

    /// Volumes, such as `1,3`; none if the key is missing.
    pub fn volumes(&self, key: &str) -> Vec<VolumeId> {
        let numbers = self.text(key).into_iter().flat_map(|text| text.split(','));
        numbers.map(|number| VolumeId(number.parse().unwrap())).collect()
    }

    /// The number in a word such as `o3`, `i1` or `d2`.
    pub fn numbered(&self, prefix: char) -> u64 {
        self.bare
            .iter()
            .find_map(|word| word.strip_prefix(prefix)?.parse().ok())
            .unwrap_or_else(|| panic!("no {prefix}<number> in {}", self.name))
    }
}

pub fn guid(text: &str) -> Guid {
    let mut bytes = [0; 16];
    for (to, from) in bytes.iter_mut().zip(text.bytes()) {
        *to = from;
    }
    Guid(bytes)
}

/// The key of a file. Files from 2000 on are on volume 2, those from 3000 on on volume 3, and so on.
pub fn file(number: u64) -> FileKey {
    FileKey { volume: VolumeId((number / 1_000).max(1)), file: u128::from(number) }
}

/// Parses `dir/name`. A directory's name is its number as a file.
pub fn location(path: &str) -> FileLocation {
    let mut ancestors = vec![file(0)];
    let parts: Vec<&str> = path.split('/').collect();
    for part in &parts[..parts.len() - 1] {
        ancestors.push(file(part.parse().expect("directories are named by their number")));
    }
    let parent = ancestors.pop().unwrap();
    FileLocation { parent, ancestors: ancestors.into(), path: path.to_owned() }
}

pub fn access(text: &str) -> AccessMask {
    let mut mask = AccessMask::NONE;
    for letter in text.chars() {
        mask |= match letter {
            'r' => AccessMask::READ_DATA,
            'w' => AccessMask::WRITE_DATA,
            'd' => AccessMask::DELETE,
            's' => AccessMask::READ_ATTRIBUTES,
            _ => panic!("access {text}"),
        };
    }
    mask
}

pub fn share(text: &str) -> ShareAccess {
    let mut share = ShareAccess::NONE;
    for letter in text.chars() {
        share |= match letter {
            'r' => ShareAccess::READ,
            'w' => ShareAccess::WRITE,
            'd' => ShareAccess::DELETE,
            '-' => ShareAccess::NONE,
            _ => panic!("share {text}"),
        };
    }
    share
}

pub fn lease_state(text: &str) -> LeaseState {
    let mut state = LeaseState::NONE;
    for letter in text.chars() {
        state |= match letter {
            'R' => LeaseState::READ,
            'W' => LeaseState::WRITE,
            'H' => LeaseState::HANDLE,
            '-' => LeaseState::NONE,
            _ => panic!("lease {text}"),
        };
    }
    state
}

/// Parses `none`, `II`, `exclusive`, `batch` or `lease`.
pub fn oplock(text: &str) -> u8 {
    match text {
        "none" => 0,
        "II" => 1,
        "exclusive" => 8,
        "batch" => 9,
        "lease" => 0xFF,
        _ => panic!("oplock {text}"),
    }
}

/// Parses `0+10x`: offset, length, and `x` for an exclusive lock.
pub fn range(text: &str) -> Option<LockRange> {
    let (offset, rest) = text.split_once('+')?;
    let exclusive = rest.ends_with('x');
    let number = |text: &str| match text {
        "max" => Some(u64::MAX),
        _ => text.parse().ok(),
    };
    Some(LockRange {
        offset: number(offset)?,
        length: number(rest.trim_end_matches('x'))?,
        exclusive,
    })
}

/// Parses `share <name>`, `parse` a volume, `timed` or not.
pub fn put_share(words: &CommandLine) -> Command {
    let settings = ShareSettings {
        name: words.bare[0].to_owned(),
        volume: VolumeId(words.number("of").unwrap_or(1)),
        continuously_available: true,
        timed: words.has("timed"),
        ..ShareSettings::default()
    };
    Command::Cluster(ClusterCommand::PutShare { settings, replace: words.has("replace") })
}

/// The lease that `lease=<key>:<state>` asks for.
pub fn lease(words: &CommandLine) -> Option<LeaseRequest> {
    let (key, state) = words.text("lease")?.split_once(':')?;
    Some(LeaseRequest {
        key: guid(key),
        state: lease_state(state),
        parent_key: words.text("parent").map(guid),
        epoch: words.number("epoch").unwrap_or(0) as u16,
        version: words.number("version").unwrap_or(2) as u8,
    })
}

/// The user that opens the file.
pub fn owner(words: &CommandLine) -> Sid {
    let rid = words.number("owner").unwrap_or(1_000) as u32;
    Sid { authority: 5, sub_authorities: vec![21, 1, 2, 3, rid] }
}

/// The location for replaced files that are still open.
pub fn hidden_location() -> FileLocation {
    FileLocation { parent: file(9_000), ancestors: [].into(), path: "hidden/".to_owned() }
}
