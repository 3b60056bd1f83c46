//! What `obey pam restrictions` means on this host. Samba then runs the account and session modules of its PAM service.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, ensure};
use holdfast_system::program::Program;

/// Modules that refuse only users whose Unix account or password has expired. Distributions use `pam_deny` as the
/// fallback after `pam_unix`. The domain itself enforces what `pam_winbind` checks.
const KNOWN_MODULES: [&str; 10] = [
    "pam_unix.so",
    "pam_deny.so",
    "pam_permit.so",
    "pam_winbind.so",
    "pam_env.so",
    "pam_keyinit.so",
    "pam_limits.so",
    "pam_mkhomedir.so",
    "pam_systemd.so",
    "pam_umask.so",
];

/// The maximum age of a password, in days, that stands for "never" in the shadow database.
const UNLIMITED_AGE: i64 = 99_999;

#[derive(Default)]
pub struct PamRestrictions {
    /// Why PAM may refuse any user.
    pub unsupported: Option<String>,
    expiring_users: BTreeSet<String>,
}

impl PamRestrictions {
    pub fn read() -> PamRestrictions {
        match check_modules(Path::new("/etc/pam.d")).and(read_shadow()) {
            Ok(shadow) => {
                PamRestrictions { unsupported: None, expiring_users: expiring_users(&shadow) }
            }
            Err(error) => PamRestrictions {
                unsupported: Some(format!(
                    "obey pam restrictions: {error:#}; set disabled = true for users that PAM locks out"
                )),
                expiring_users: BTreeSet::new(),
            },
        }
    }

    pub fn restriction_of(&self, user: &str) -> Option<&'static str> {
        self.expiring_users
            .contains(user)
            .then_some("its Unix account or password has an expiry date, which Samba obeys")
    }
}

fn check_modules(directory: &Path) -> anyhow::Result<()> {
    let service = if directory.join("samba").exists() { "samba" } else { "other" };
    let mut unread = vec![directory.join(service)];
    let mut visited = BTreeSet::new();
    while let Some(path) = unread.pop() {
        if !visited.insert(path.clone()) {
            continue;
        }
        let text =
            std::fs::read_to_string(&path).with_context(|| format!("{path:?} cannot be read"))?;
        for line in text.replace("\\\n", " ").lines() {
            let words: Vec<&str> = line
                .trim_start()
                .trim_start_matches('-')
                .split_whitespace()
                .take_while(|word| !word.starts_with('#'))
                .collect();
            match words[..] {
                [] | ["auth" | "password", ..] | [_, "optional", ..] => {}
                ["@include", file] | [_, "include" | "substack", file] => {
                    unread.push(directory.join(file))
                }
                _ => ensure!(
                    words.iter().any(|word| KNOWN_MODULES.contains(word)),
                    "{path:?} has the rule {:?}",
                    words.join(" ")
                ),
            }
        }
    }
    Ok(())
}

fn read_shadow() -> anyhow::Result<String> {
    let output = Program::of_user("getent", "libc-bin", &["shadow"]).finish()?;
    ensure!(
        output.status.success() && !output.stdout.is_empty(),
        "the shadow database cannot be read"
    );
    Ok(output.stdout)
}

fn expiring_users(shadow: &str) -> BTreeSet<String> {
    let expiring = |line: &str| {
        let fields: Vec<&str> = line.split(':').collect();
        let [name, _, last_change, _, max_age, _, _, expiry, ..] = fields[..] else { return None };
        let ages = max_age.parse().is_ok_and(|days| (0..UNLIMITED_AGE).contains(&days));
        (last_change == "0" || ages || !matches!(expiry, "" | "-1")).then(|| name.to_owned())
    };
    shadow.lines().filter_map(expiring).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_module_that_can_refuse_users_is_found_through_includes() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name, text| std::fs::write(directory.path().join(name), text).unwrap();
        write("samba", "auth required pam_any.so\n@include common # shared");
        assert!(check_modules(directory.path()).is_err());
        write("common", "account [success=1 default=ignore] \\\n pam_unix.so\n@include samba");
        check_modules(directory.path()).unwrap();
        write("common", "account required pam_access.so");
        assert!(check_modules(directory.path()).unwrap_err().to_string().contains("pam_access"));
    }

    #[test]
    fn every_kind_of_expiry_counts() {
        let shadow = "a:!:9:0:99999:7:::\nb:!:0::::::\nc:!:9::90::::\nd:!:9:::::1:\ne:!:::::::";
        assert_eq!(Vec::from_iter(expiring_users(shadow)), ["b", "c", "d"]);
    }
}
