//! The parameters of `smb.conf`: their synonyms, and what becomes of each.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use anyhow::{Context, ensure};

use super::parameter_tables::{
    FOR_DOMAIN_MEMBERS, GLOBAL, HARMLESS, NEEDLESS, RESTRICTIONS, TAKEN_OVER, UNKNOWN,
};

/// What becomes of a parameter, with the reason or remedy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParameterStatus {
    TakenOver,
    Needless(String),
    /// Not supported, but known to keep nobody out.
    Unsupported(String),
    /// Not supported, and its shares might be more open without it. They are closed to every user.
    Restricts(String),
}

impl ParameterStatus {
    pub fn needless(reason: impl Into<String>) -> ParameterStatus {
        ParameterStatus::Needless(reason.into())
    }

    pub fn unsupported(reason: impl Into<String>) -> ParameterStatus {
        ParameterStatus::Unsupported(reason.into())
    }

    pub fn restricts(reason: impl Into<String>) -> ParameterStatus {
        ParameterStatus::Restricts(reason.into())
    }
}

const SYNONYMS: &[(&str, &str)] = &[
    ("directory", "path"),
    ("browsable", "browseable"),
    ("public", "guest ok"),
    ("only guest", "guest only"),
    ("allow hosts", "hosts allow"),
    ("deny hosts", "hosts deny"),
    ("create mode", "create mask"),
    ("directory mode", "directory mask"),
    ("print ok", "printable"),
    ("vfs object", "vfs objects"),
    ("group", "force group"),
    ("exec", "preexec"),
    ("smb encrypt", "server smb encrypt"),
    ("min protocol", "server min protocol"),
    ("max protocol", "server max protocol"),
    ("protocol", "server max protocol"),
    ("root", "root directory"),
    ("root dir", "root directory"),
    ("casesignames", "case sensitive"),
    ("unix extensions", "smb1 unix extensions"),
    ("smb ports", "server smb transports"),
    ("prefered master", "preferred master"),
    ("preload", "auto services"),
    ("default", "default service"),
    ("socket address", "nbt client socket address"),
    ("printer", "printer name"),
    ("private directory", "private dir"),
    ("bind dns directory", "binddns dir"),
    ("winbind uid", "idmap uid"),
    ("winbind gid", "idmap gid"),
];
const OPPOSITES_OF_READ_ONLY: &str = "writable, writeable, write ok";

const BOOLEANS: &str = "read only, browseable, available, printable, guest ok, guest only, hide dot files, hide unreadable, \
        hide unwriteable files, follow symlinks, wide links, preexec close, root preexec close, \
        bind interfaces only, winbind use default domain, obey pam restrictions, -valid, delete veto files, \
        msdfs root, host msdfs, posix locking, sync always, acl allow execute always";
const MODES: &str = "create mask, directory mask, force create mode, force directory mode";
/// Lists keep their quotation marks until they are split.
const LISTS: &str =
    "valid users, invalid users, read list, write list, hosts allow, hosts deny, recycle:*";

/// Samba ignores case and white space in names.
pub fn key_of(name: &str) -> String {
    name.to_lowercase().split_ascii_whitespace().collect()
}

/// `names` is written like the rows of [`super::parameter_tables`].
fn is_listed(names: &str, key: &str) -> bool {
    names.split(',').any(|name| {
        let wanted = name.trim_end_matches('*').bytes().filter(|byte| *byte != b' ');
        let length = if name.ends_with('*') { wanted.clone().count() } else { key.len() };
        wanted.eq(key.bytes().take(length))
    })
}

pub fn is_global(key: &str) -> bool {
    is_listed(GLOBAL, key)
}

pub fn is_for_domain_members(key: &str) -> bool {
    is_listed(FOR_DOMAIN_MEMBERS, key)
}

pub fn parse_boolean(value: &str) -> Option<bool> {
    match &*key_of(value) {
        "yes" | "true" | "on" | "1" => Some(true),
        "no" | "false" | "off" | "0" => Some(false),
        _ => None,
    }
}

fn format_boolean(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

/// The key and value of a parameter, however they are spelt.
pub fn normalize(name: &str, value: &str) -> anyhow::Result<(String, String)> {
    let key = key_of(name);
    let is_opposite = is_listed(OPPOSITES_OF_READ_ONLY, &key);
    let synonym = SYNONYMS.iter().find(|(synonym, _)| is_listed(synonym, &key));
    let key = if is_opposite {
        key_of("read only")
    } else {
        synonym.map_or(key, |(_, name)| key_of(name))
    };
    let is_garbled = value.contains(char::REPLACEMENT_CHARACTER)
        && key != "comment"
        && is_listed(TAKEN_OVER, &key);
    ensure!(!is_garbled, "the value is not UTF-8: convert the file with iconv");
    let value = if is_listed(BOOLEANS, &key) {
        format_boolean(
            parse_boolean(value).context("write yes or no, without a comment on the line")?
                != is_opposite,
        )
    } else if is_listed(MODES, &key) {
        // Samba ignores what follows the digits.
        let digits =
            value.split(|character: char| !character.is_digit(8)).next().unwrap_or_default();
        u32::from_str_radix(digits, 8)
            .map(|_| digits)
            .ok()
            .context("write a mode in octal, such as 0660")?
    } else {
        let unquoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        unquoted.filter(|inner| !inner.contains('"') && !is_listed(LISTS, &key)).unwrap_or(value)
    };
    Ok((key, value.to_owned()))
}

/// What becomes of a parameter, unless the conversion of its share finds a problem with its value.
pub fn classify(key: &str, value: &str) -> ParameterStatus {
    let key = without_idmap_domain(key);
    let boolean = parse_boolean(value).map_or(value, |value| format_boolean(value));
    let plain_value = key_of(value).replace(',', "");
    let spellings = [format!("{key}={plain_value}"), format!("{key}={boolean}"), key];
    STATUS_INDEX.find(&spellings).cloned().unwrap_or_else(|| ParameterStatus::restricts(UNKNOWN))
}

static STATUS_INDEX: LazyLock<StatusIndex> = LazyLock::new(StatusIndex::new);

/// The rows of the tables, by the names in them. Searching their text for each line would take seconds for a large file.
#[derive(Default)]
struct StatusIndex {
    /// The status of each row, in the order of precedence.
    rows: Vec<ParameterStatus>,
    row_by_name: BTreeMap<String, usize>,
    row_by_prefix: Vec<(String, usize)>,
}

impl StatusIndex {
    fn new() -> StatusIndex {
        let mut index = StatusIndex::default();
        index.add_row(TAKEN_OVER, ParameterStatus::TakenOver);
        for (names, reason) in NEEDLESS {
            index.add_row(names, ParameterStatus::needless(*reason));
        }
        for (names, remedy) in RESTRICTIONS {
            index.add_row(names, ParameterStatus::restricts(*remedy));
        }
        for (names, remedy) in HARMLESS {
            index.add_row(names, ParameterStatus::unsupported(*remedy));
        }
        index
    }

    fn add_row(&mut self, names: &str, status: ParameterStatus) {
        let row = self.rows.len();
        self.rows.push(status);
        for name in names.split(',').map(key_of) {
            if let Some(prefix) = name.strip_suffix('*') {
                self.row_by_prefix.push((prefix.to_owned(), row));
            } else {
                self.row_by_name.entry(name).or_insert(row);
            }
        }
    }

    /// The status of the first row that matches any of the spellings.
    fn find(&self, spellings: &[String]) -> Option<&ParameterStatus> {
        let by_name = spellings.iter().filter_map(|spelling| self.row_by_name.get(spelling));
        let by_prefix = self
            .row_by_prefix
            .iter()
            .find(|(prefix, _)| spellings.iter().any(|spelling| spelling.starts_with(prefix)));
        by_name.chain(by_prefix.map(|(_, row)| row)).min().map(|row| &self.rows[*row])
    }
}

/// `idmap config DOMAIN : OPTION` is in the tables without its domain.
fn without_idmap_domain(key: &str) -> String {
    match key.strip_prefix("idmapconfig").and_then(|rest| rest.split_once(':')) {
        Some((_, option)) => format!("idmapconfig:{option}"),
        None => key.to_owned(),
    }
}
