//! Converts `valid users`, `invalid users`, `read only`, `read list` and `write list` to the entries of a share.
//!
//! Samba lets a user write who is valid *and* in the write list. Entries cannot express an intersection of groups, so such a
//! group is replaced by those of its members that qualify.

use std::collections::BTreeSet;

use holdfast_proto::types::{FoldedName, Sid};

use super::parameters::{ParameterStatus, key_of};
use super::shares::ShareConverter;
use super::smb_conf::split_list;

pub const EVERYONE: &str = "Everyone";

/// A user or group in one of the lists.
struct ListedPrincipal {
    /// As the settings file spells it.
    name: String,
    /// The users of Samba that it stands for. None if that is not known, as for a group of a domain.
    users: Option<BTreeSet<String>>,
}

impl ListedPrincipal {
    fn by_name(name: impl Into<String>) -> ListedPrincipal {
        ListedPrincipal { name: name.into(), users: None }
    }

    /// The names for the part of this principal that is in `list`, or else outside it. None if that is not known.
    fn select(&self, list: &[ListedPrincipal], inside: bool) -> Option<Vec<String>> {
        let is_listed = list
            .iter()
            .any(|other| other.name == EVERYONE || other.name.eq_ignore_ascii_case(&self.name));
        if is_listed || list.is_empty() {
            return Some(Vec::from_iter((is_listed == inside).then(|| self.name.clone())));
        }
        let users = self.users.as_ref()?;
        let is_in_list = |user: &String| {
            list.iter().filter_map(|other| other.users.as_ref()).any(|users| users.contains(user))
        };
        let selected: Vec<String> =
            users.iter().filter(|user| is_in_list(user) == inside).cloned().collect();
        Some(if selected.len() == users.len() { vec![self.name.clone()] } else { selected })
    }
}

impl ShareConverter<'_> {
    pub(super) fn convert_rights(&mut self) {
        let valid = match split_list(self.value("valid users")).is_empty() {
            true => vec![ListedPrincipal::by_name(EVERYONE)],
            false => self.principals("valid users"),
        };
        let writers = self.principals("write list");
        let names = |list: &[ListedPrincipal]| {
            list.iter().map(|principal| principal.name.clone()).collect::<Vec<_>>()
        };
        if self.value("read only") == "no" {
            self.set("full", names(&valid));
            let mut readers = Vec::new();
            for reader in self.principals("read list") {
                readers.extend(reader.select(&writers, false).unwrap_or_else(|| {
                    self.report(
                        "read list",
                        ParameterStatus::unsupported(format!(
                            "{} cannot write, even if in the write list",
                            reader.name
                        )),
                    );
                    vec![reader.name]
                }));
            }
            self.set_list("deny_write", readers);
        } else {
            let mut full = Vec::new();
            for writer in writers {
                let selected = if writer.name == EVERYONE {
                    Some(names(&valid))
                } else {
                    writer.select(&valid, true)
                };
                full.extend(selected.unwrap_or_else(|| {
                    self.report(
                        "write list",
                        ParameterStatus::unsupported(format!(
                            "{} is left out: it may not be among the valid users",
                            writer.name
                        )),
                    );
                    Vec::new()
                }));
            }
            self.set_list("full", full);
            self.set("read", names(&valid));
        }
        let invalid = self.principals("invalid users");
        self.denied.extend(names(&invalid));
    }

    fn principals(&mut self, parameter: &str) -> Vec<ListedPrincipal> {
        let denies = matches!(parameter, "invalid users" | "read list");
        let mut found = Vec::new();
        for word in split_list(self.value(parameter)) {
            let may_match_somebody =
                word.contains(['%', '&', '\\']) || self.is_domain_member() && word != "root";
            match self.principal(&word) {
                Some(principal) => found.push(principal),
                None if denies && may_match_somebody => self.report(
                    parameter,
                    ParameterStatus::restricts(format!("{word} cannot be resolved")),
                ),
                None => self.report(
                    parameter,
                    ParameterStatus::unsupported(format!(
                        "{word} is left out: it names no user of Samba"
                    )),
                ),
            }
        }
        found
    }

    fn principal(&self, word: &str) -> Option<ListedPrincipal> {
        if matches!(word, "%U" | "%u") || self.is_homes() && matches!(word, "%S" | "%D%w%S") {
            return Some(ListedPrincipal::by_name(EVERYONE));
        }
        let word = word.replace("%S", &self.section.name);
        let name = word.trim_start_matches(['@', '+', '&']);
        let prefix = &word[..word.len() - name.len()];
        if name.contains('%') || prefix == "&" {
            return None;
        }
        if name.parse::<Sid>().is_ok() {
            return Some(ListedPrincipal::by_name(name));
        }
        if let Some(local) = self.local_principal(name, !prefix.is_empty()) {
            return Some(local);
        }
        let separator = self.value("winbind separator").chars().next().unwrap_or('\\');
        let has_default_domain =
            self.value("winbind use default domain") == "yes" && name != "root";
        match name
            .split_once(separator)
            .or(has_default_domain.then(|| (self.value("workgroup"), name)))
        {
            Some((domain, name)) => self
                .is_domain_member()
                .then(|| ListedPrincipal::by_name(format!("{domain}\\{name}"))),
            // `holdfast apply` resolves the name. A Unix group of this name is not the well-known one.
            None => (self.accounts.is_none() && !name.eq_ignore_ascii_case(EVERYONE))
                .then(|| ListedPrincipal::by_name(name)),
        }
    }

    fn local_principal(&self, name: &str, is_group: bool) -> Option<ListedPrincipal> {
        let accounts = self.accounts?;
        if !is_group {
            let user = accounts.users.get(&FoldedName::new(name))?;
            return Some(ListedPrincipal {
                name: user.name.clone(),
                users: Some([user.name.clone()].into()),
            });
        }
        let mapped = accounts.groups.values().find(|group| {
            group.windows_name.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name))
        });
        let group =
            mapped.or_else(|| accounts.groups.values().find(|group| group.unix_name == name))?;
        let name =
            if group.is_in_cluster { group.unix_name.clone() } else { group.sid.to_string() };
        Some(ListedPrincipal { name, users: Some(group.members.clone()) })
    }

    fn is_domain_member(&self) -> bool {
        matches!(&*key_of(self.value("security")), "ads" | "domain")
            || key_of(self.value("server role")).starts_with("member")
    }
}
