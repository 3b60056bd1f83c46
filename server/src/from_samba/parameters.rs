//! The parameters of `smb.conf`: their synonyms, and what becomes of each.
//!
//! The tables list names with commas between them. A final `*` stands for any ending. `NAME=VALUE` matches only that value.

use anyhow::{Context, ensure};

/// What becomes of a parameter, with the reason or remedy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ParameterStatus {
    TakenOver,
    Needless(String),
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
];
const OPPOSITES_OF_READ_ONLY: &str = "writable, writeable, write ok";

const BOOLEANS: &str = "read only, browseable, available, printable, guest ok, guest only, hide dot files, hide unreadable, \
        hide unwriteable files, follow symlinks, wide links, preexec close, root preexec close, \
        bind interfaces only, winbind use default domain, obey pam restrictions, -valid";
const MODES: &str = "create mask, directory mask, force create mode, force directory mode";
/// Lists keep their quotation marks until they are split.
const LISTS: &str =
    "valid users, invalid users, read list, write list, hosts allow, hosts deny, recycle:*";
/// Only the global parameters that affect the conversion.
const GLOBAL: &str = "security, server role, workgroup, winbind separator, winbind use default domain, root directory, \
        config file, config backend, bind interfaces only, interfaces, server min protocol, ntlm auth, \
        passdb backend, obey pam restrictions";

const TAKEN_OVER: &str = "path, comment, read only, browseable, available, -valid, valid users, invalid users, read list, write list, \
        hosts allow, hosts deny, veto files, hide files, hide dot files, hide unreadable, follow symlinks, \
        server smb encrypt, create mask, directory mask, force create mode, force directory mode, vfs objects, \
        recycle:exclude, recycle:exclude_dir, server min protocol=smb*";

const NEEDLESS: &[(&str, &str)] = &[
    (
        "guest ok=no, guest only=no, printable=no, wide links=no, force user=, force group=, admin users=, \
        dont descend=, msdfs proxy=, msdfs root=no, preexec close=no, root preexec close=no, \
        hide unwriteable files=no, bind interfaces only=no, root directory=, root directory=/, config file=, \
        config backend=file, registry shares=no, map to guest=never, max connections=0, delete veto files=no, \
        obey pam restrictions=no, unix password sync=no, inherit permissions=no, inherit owner=no, \
        usershare max shares=0, usershare allow guests=no, only user=no",
        "it is switched off",
    ),
    (
        "security=user, security=auto, server role=standalone*, server role=auto, encrypt passwords=yes, \
        server signing, restrict anonymous, lanman auth=no, ntlm auth=no, ntlm auth=ntlmv2-only, \
        server max protocol=smb3*, ea support=yes, store dos attributes=yes, \
        nt acl support=yes, inherit acls=yes, map acl inherit=yes, access based share enum=yes, oplocks=yes, \
        level2 oplocks=yes, smb2 leases=yes, durable handles=yes, locking=yes, strict sync=yes, \
        server multi channel support=yes, case sensitive=no, case sensitive=auto, preserve case=yes, \
        short preserve case=yes, unix charset=utf-8, unix extensions=no, kernel oplocks=no, kernel share modes=no, \
        posix locking=no, map archive=no, map hidden=no, map system=no, map readonly=no, recycle:keeptree=yes, \
        recycle:versions=yes, fruit:aapl=yes, fruit:metadata=stream, fruit:resource=stream",
        "Holdfast works like this anyway",
    ),
    (
        "socket options, aio *, use sendfile, use mmap, min receivefile size, read raw, write raw, large readwrite, \
        max xmit, getwd cache, stat cache, write cache size, deadtime, keepalive, smb2 max *, max open files, \
        strict allocate, allocation roundup size, clustering, ctdb*",
        "it tunes Samba's own implementation",
    ),
    (
        "log file, log level, logging, max log size, syslog*, debug*, timestamp logs, panic action, \
        enable core files, utmp*",
        "Holdfast logs to standard error",
    ),
    (
        "passdb backend, smb passwd file, private dir, lock dir*, state directory, cache directory, pid directory, \
        ncalrpc dir",
        "the cluster stores users and state itself",
    ),
    (
        "workgroup, server string, disable netbios=yes, dns proxy, wins support=no, name resolve order, local master, \
        domain master, preferred master, os level, dos charset, display charset",
        "only SMB 1 and NetBIOS browsing use it",
    ),
    (
        "load printers=no, printing, printcap*, disable spoolss, show add printer wizard, cups *",
        "Holdfast serves no printers",
    ),
    (
        "client *, winbind*, idmap*, template *",
        "it is for winbind and Samba's clients, which still read smb.conf",
    ),
];

const RESTRICTIONS: &[(&str, &str)] = &[
    (
        "force user, guest only",
        "users act with their own rights, which may be greater; give them rights with `holdfast acl set`",
    ),
    ("preexec close, root preexec close", "no command can refuse a connection"),
    ("dont descend", "use forbidden_names"),
    (
        "hide unwriteable files, only user, msdfs proxy, root directory, config file, config backend, \
        acl_xattr:security_acl_name",
        "Holdfast has no equivalent",
    ),
    ("bind interfaces only", "set smb.listen on each node, or allowed_networks"),
    ("ntlm auth=disabled", "use `holdfast domain set --ntlm nobody`"),
];

const REMEDIES: &[(&str, &str)] = &[
    (
        "guest ok, guest account, map to guest, null passwords",
        "there are no guests: add a user for them",
    ),
    ("admin users", "make them administrators with `holdfast user sid NAME --group S-1-5-32-544`"),
    (
        "force group, inherit owner, inherit permissions",
        "new files inherit the ACL of their directory: see `holdfast acl set`",
    ),
    (
        "security, server role, realm, kerberos method, dedicated keytab file, password server",
        "to be a member of a domain, run `holdfast domain join` before `holdfast apply`",
    ),
    ("interfaces, smb ports", "set smb.listen on each node"),
    (
        "netbios name, netbios aliases",
        "the cluster has the name in its configuration, and accepts any other",
    ),
    ("server min protocol, server max protocol", "clients may use SMB 2.0.2 to 3.1.1"),
    (
        "obey pam restrictions",
        "PAM is not asked at logons; converted users whose Unix account or password expires are disabled",
    ),
    (
        "unix password sync, passwd *, pam password change",
        "`holdfast user passwd` changes no Unix password",
    ),
    ("max disk size, dfree command", "set size_limit"),
    ("fruit:time machine max size", "set time_machine_limit"),
    ("fruit:time machine", "see `holdfast share announce`"),
    ("fruit:metadata, fruit:resource", "convert the metadata with `holdfast import-mac-metadata`"),
    (
        "recycle:*",
        "deleted files go to .holdfast-recycle; the old recycle bin stays an ordinary directory",
    ),
    ("shadow:*", "set snapshots in the [[volume]] of each node"),
    ("full_audit:*", "see `holdfast audit`"),
    ("usershare*, registry shares", "such shares are not converted: add them to the file"),
    ("wide links, allow insecure wide links", "links that lead out of a share are never followed"),
];

/// Samba ignores case and white space in names.
pub fn key_of(name: &str) -> String {
    name.to_lowercase().split_ascii_whitespace().collect()
}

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

fn parse_boolean(value: &str) -> Option<bool> {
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
    let boolean = parse_boolean(value).map_or(value, |value| format_boolean(value));
    let spellings =
        [key.to_owned(), format!("{key}={}", key_of(value)), format!("{key}={boolean}")];
    if spellings.iter().any(|spelling| is_listed(TAKEN_OVER, spelling)) {
        return ParameterStatus::TakenOver;
    }
    let find = |table: &[(&str, &'static str)]| {
        let row = table
            .iter()
            .find(|(names, _)| spellings.iter().any(|spelling| is_listed(names, spelling)));
        row.map(|(_, reason)| *reason)
    };
    let status = find(NEEDLESS)
        .map(ParameterStatus::needless)
        .or_else(|| find(RESTRICTIONS).map(ParameterStatus::restricts));
    status.unwrap_or_else(|| {
        ParameterStatus::unsupported(find(REMEDIES).unwrap_or("Holdfast has no such setting"))
    })
}
