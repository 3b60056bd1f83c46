//! Converts `valid users`, `invalid users`, `read only`, `read list` and `write list` to the entries of a share.
//!
//! Samba lets a user write who is valid *and* in the write list. Entries cannot express an intersection of groups, so such a
//! group is replaced by those of its members that qualify.

use std::collections::BTreeSet;

use holdfast_admin::check_group_name;
use holdfast_proto::types::{FoldedName, Sid};

use super::converter::ShareConverter;
use super::name_service::AccountKind;
use super::parameters::ParameterStatus;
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

/// How the users whom Samba matches with a word may differ from those of its principal. Each has its explanation.
enum Doubt {
    /// Samba may match more users, which matters in a list that denies.
    Wider(String),
    /// Samba may match fewer users, which matters in a list that grants.
    Narrower(String),
    /// Samba may match other users.
    Ambiguous(String),
    /// Samba certainly matches nobody.
    Ignored(String),
}

/// The meaning of one word of a list.
struct ResolvedWord {
    principal: Option<ListedPrincipal>,
    doubt: Option<Doubt>,
}

impl ResolvedWord {
    fn exact(principal: ListedPrincipal) -> ResolvedWord {
        ResolvedWord { principal: Some(principal), doubt: None }
    }

    fn unresolved(word: &str) -> ResolvedWord {
        let reason = format!("{word} cannot be resolved, and is left out; name its users instead");
        ResolvedWord { principal: None, doubt: Some(Doubt::Wider(reason)) }
    }

    fn ignored(reason: String) -> ResolvedWord {
        ResolvedWord { principal: None, doubt: Some(Doubt::Ignored(reason)) }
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
            let ResolvedWord { principal, doubt } = self.resolve(&word);
            let status = match doubt {
                Some(Doubt::Wider(reason)) if denies => Some(ParameterStatus::Restricts(reason)),
                Some(Doubt::Narrower(reason)) if !denies => {
                    Some(ParameterStatus::Restricts(reason))
                }
                Some(Doubt::Ambiguous(reason)) => Some(ParameterStatus::Restricts(reason)),
                Some(Doubt::Wider(reason) | Doubt::Ignored(reason)) => {
                    Some(ParameterStatus::Unsupported(reason))
                }
                Some(Doubt::Narrower(_)) | None => None,
            };
            if let Some(status) = status {
                self.report(parameter, status);
            }
            found.extend(principal);
        }
        found
    }

    fn resolve(&self, word: &str) -> ResolvedWord {
        if matches!(word, "%U" | "%u") || self.is_homes() && matches!(word, "%S" | "%D%w%S") {
            return ResolvedWord::exact(ListedPrincipal::by_name(EVERYONE));
        }
        let word = word.replace("%S", &self.section.name);
        let name = word.trim_start_matches(['@', '+', '&']);
        let prefix = &word[..word.len() - name.len()];
        if name.contains('%') || prefix == "&" {
            return ResolvedWord::unresolved(&word);
        }
        if prefix.is_empty() && name.parse::<Sid>().is_ok() {
            return ResolvedWord::exact(ListedPrincipal::by_name(name));
        }
        let kind = if prefix.is_empty() { AccountKind::User } else { AccountKind::Group };
        let mut resolved = self.resolve_name(&word, name, kind);
        // Samba looks for a netgroup as well.
        let may_be_netgroup = prefix.contains(['@', '&'])
            && self.accounts.is_some_and(|accounts| !accounts.names.lacks_netgroup(name));
        if may_be_netgroup
            && !matches!(resolved.doubt, Some(Doubt::Ambiguous(_) | Doubt::Narrower(_)))
        {
            let reason = format!("{word} may be a netgroup; name its users instead");
            resolved.doubt = Some(Doubt::Wider(reason));
        }
        resolved
    }

    fn resolve_name(&self, word: &str, name: &str, kind: AccountKind) -> ResolvedWord {
        let is_member = self.config.is_domain_member();
        if let Some((domain, name)) = name.split_once(self.winbind_separator()) {
            return if is_member {
                self.resolve_in_domain(word, domain, name, kind)
            } else {
                ResolvedWord::unresolved(word)
            };
        }
        let has_default_domain =
            is_member && self.value("winbind use default domain") == "yes" && name != "root";
        if let Some(local) = self.local_principal(name, kind) {
            let doubt = if has_default_domain {
                Some(Doubt::Ambiguous(format!(
                    "{word} is local, but Samba prefers a name of the domain; if it has one, write that instead"
                )))
            } else {
                (is_member && kind == AccountKind::Group).then(|| {
                    Doubt::Wider(format!(
                        "users of the domain in {word} are left out; name them too"
                    ))
                })
            };
            return ResolvedWord { principal: Some(local), doubt };
        }
        if has_default_domain {
            return self.resolve_in_domain(word, &self.config.workgroup(), name, kind);
        }
        let Some(accounts) = self.accounts else {
            // `holdfast apply` resolves the name. A Unix group with a built-in name is not the built-in group.
            let is_ordinary =
                check_group_name(name).is_ok() && !name.eq_ignore_ascii_case(EVERYONE);
            return if is_ordinary {
                ResolvedWord::exact(ListedPrincipal::by_name(name))
            } else {
                ResolvedWord::unresolved(word)
            };
        };
        let matches_nobody = match kind {
            AccountKind::User => name == "root" || !is_member && !name.contains('\\'),
            AccountKind::Group => !is_member && accounts.names.has_unix_group(name),
        };
        if matches_nobody {
            ResolvedWord::ignored(format!("{word} is left out: it names no user of Samba"))
        } else {
            ResolvedWord::unresolved(word)
        }
    }

    fn resolve_in_domain(
        &self,
        word: &str,
        domain: &str,
        name: &str,
        kind: AccountKind,
    ) -> ResolvedWord {
        let for_winbind = format!("{domain}{}{name}", self.winbind_separator());
        let actual =
            self.accounts.and_then(|accounts| accounts.names.domain_account_kind(&for_winbind));
        if actual.is_some_and(|actual| actual != kind) {
            return ResolvedWord::ignored(format!(
                "{word} is left out, as by Samba: groups need a leading @, and users must not have one"
            ));
        }
        let doubt = (actual.is_none() && kind == AccountKind::User).then(|| {
            Doubt::Narrower(format!(
                "winbind has not confirmed that {word} is a user, and Samba ignores a group without @; remove it \
                 if it is a group"
            ))
        });
        ResolvedWord {
            principal: Some(ListedPrincipal::by_name(format!("{domain}\\{name}"))),
            doubt,
        }
    }

    fn local_principal(&self, name: &str, kind: AccountKind) -> Option<ListedPrincipal> {
        let accounts = self.accounts?;
        if kind == AccountKind::User {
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
}
