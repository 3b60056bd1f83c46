//! What users will notice although no line of `smb.conf` asks for it: the defaults of Samba that Holdfast does not share.

use super::parameters::{ParameterStatus, classify, key_of};
use super::smb_conf::{ConfSection, SambaConfig, split_list};

/// One warning for each difference that concerns this server, with its remedy. `shares` are the converted sections.
pub fn differing_defaults(config: &SambaConfig, shares: &[&ConfSection]) -> Vec<&'static str> {
    let global = |name| config.value(&config.global, name).unwrap_or_default();
    let any_share_lacks =
        |name, value| shares.iter().any(|share| config.value(share, name) != Some(value));
    let uses_module = |share: &ConfSection, module: &str| {
        let modules = split_list(config.value(share, "vfs objects").unwrap_or_default());
        modules.iter().any(|name| name == module)
    };
    let has_fruit_files = shares.iter().any(|share| {
        let is_stream = |name| config.value(share, name).is_some_and(|it| is_needless(name, it));
        uses_module(share, "fruit") && !(is_stream("fruit:metadata") && is_stream("fruit:resource"))
    });
    let is_member = config.is_domain_member();
    let warnings = [
        (
            !is_needless("server signing", global("server signing")),
            "Samba accepts unsigned requests, Holdfast refuses them. For scanners and other devices that cannot sign, \
             set accept_unsigned = true on their shares.",
        ),
        (
            any_share_lacks("sync always", "yes"),
            "Samba answers a write before it is on disk. For that speed, at the price of open files that do not survive \
             the loss of a node, set continuously_available = false.",
        ),
        (
            shares.iter().any(|share| !uses_module(share, "acl_xattr")),
            "With Samba, the group of a new file is its creator's primary group, unless the directory is set-group-id. \
             Here the directory's group gets those rights. To change that, use `holdfast acl set`.",
        ),
        (
            any_share_lacks("posix locking", "no"),
            "Samba shows byte-range locks to programs on the host and to NFS clients, Holdfast does not. Let those \
             use shared databases through SMB.",
        ),
        (
            any_share_lacks("acl allow execute always", "yes"),
            "Samba lets clients run only files with the bit x. Here they can run every file without an ACL that they \
             can read. To keep programs out of a share, set forbidden_names.",
        ),
        (
            !is_needless("disable netbios", global("disable netbios")),
            "Holdfast answers no NetBIOS name queries. Give the cluster the old server's name in DNS.",
        ),
        (
            has_fruit_files,
            "By default, the module fruit keeps tags and resource forks of Macs where Holdfast does not look. Convert \
             them with `holdfast import-mac-metadata`.",
        ),
        (
            is_member && key_of(global("ntlm auth")) != "disabled",
            "Samba lets users of the domain log on with NTLM, as clients do that connect to an IP address. Here they \
             need Kerberos, until you run `holdfast domain set --ntlm all-users`.",
        ),
        (
            is_member,
            "Samba refuses users of the domain who have no Unix id, for example outside the idmap ranges. Here they \
             count among Everyone: name groups instead. Modes count for the others only on nodes that map ids as this \
             host does.",
        ),
        (
            is_member && shares.iter().any(|share| key_of(&share.name) == "homes"),
            "Home directories are looked for only in one directory, and those of trusted domains as NAME@DOMAIN. Move \
             any others there, or their users get new, empty ones.",
        ),
    ];
    warnings.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
}

fn is_needless(name: &str, value: &str) -> bool {
    matches!(classify(&key_of(name), value), ParameterStatus::Needless(_))
}
