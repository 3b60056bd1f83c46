//! Decides what a name means that belongs to both a built-in account, such as `Everyone`, and an account of the cluster.
//!
//! Commands refuse such a name for a new account, but stored settings may have one. The name then gets the meaning that
//! admits fewer users: a grant is for the account of the cluster, and a denial is for both. `.\everyone` and `S-1-1-0`
//! name one of the two.

use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::{Guid, Sid};
use holdfast_rpc::principals::{LOCAL_DOMAIN, built_in_sid};

/// What a name is resolved for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NameUse {
    /// An entry that takes rights away.
    Denial,
    /// The removal of an entry. It concerns the first meaning that has one.
    Removal,
    Other,
}

impl NameUse {
    pub fn of_entry(denied: bool) -> NameUse {
        if denied { NameUse::Denial } else { NameUse::Other }
    }
}

/// True if rules read this name as a built-in account or as a SID.
pub(crate) fn is_reserved(name: &str) -> bool {
    built_in_sid(Guid::ZERO, name).is_some() || name.parse::<Sid>().is_ok()
}

/// The accounts that `name` stands for in a rule; at least one. In the result, a built-in name means the built-in account.
pub(crate) fn meanings(state: &ClusterState, name: &str, name_use: NameUse) -> Vec<String> {
    let Some(sid) = built_in(state, name).filter(|_| has_account(state, name)) else {
        return vec![name.to_owned()];
    };
    let contains_all_users =
        [Sid::everyone(), Sid::authenticated_users(), Sid::users()].contains(&sid);
    match name_use {
        NameUse::Denial if contains_all_users => vec![name.to_owned()],
        NameUse::Denial | NameUse::Removal => vec![name_in_rules(name), name.to_owned()],
        NameUse::Other => vec![name_in_rules(name)],
    }
}

/// The SID of the built-in account with this name. None for other names.
pub(crate) fn built_in(state: &ClusterState, name: &str) -> Option<Sid> {
    built_in_sid(state.cluster()?.cluster_id, name)
}

/// True if a user or group of the cluster has this name.
pub(crate) fn has_account(state: &ClusterState, name: &str) -> bool {
    state.user_by_name(name).is_some() || state.group_by_name(name).is_some()
}

/// How a rule names the user or group of the cluster that is called `name`.
pub(crate) fn name_in_rules(name: &str) -> String {
    if is_reserved(name) { format!(r"{LOCAL_DOMAIN}\{name}") } else { name.to_owned() }
}

/// The inverse of [`name_in_rules`].
pub(crate) fn account_name(name_in_rule: &str) -> &str {
    match name_in_rule.split_once('\\') {
        Some((LOCAL_DOMAIN, name)) => name,
        _ => name_in_rule,
    }
}
