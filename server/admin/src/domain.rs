//! The cluster's membership in a domain, as administrators change and see it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_auth::keytab::{self, KeytabEntry, OldKeyPolicy};
use holdfast_cluster::command::{
    ClusterCommand, DomainSettings, Keytab, MachineAccountUpdate, NtlmRule,
};
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_cluster::state::{ClusterState, limits};
use holdfast_doctor::domain::check_keys;
use holdfast_node::Node;
use holdfast_node::server_identity::ServerIdentity;
use holdfast_node::tasks::machine_password::{
    changeable_account, is_change_wanted, next_change_in,
};
use holdfast_proto::auth::kerberos_keys::check::KeyVerdict;
use holdfast_proto::types::Sid;
use tonic::{Code, Response, Status};

use super::pb;
use super::refusals::refusal_status;
use super::service::AdminService;
use super::share_access::PrincipalResolver;

/// The subject in error messages.
pub(super) const SUBJECT: &str = "membership in a domain";
/// Days after which a new member changes its password, as Windows does.
const DEFAULT_PASSWORD_DAYS: u32 = 30;

impl AdminService {
    /// Stores the keys of a keytab. They may exist nowhere else, so that a password change that
    /// comes in between must not fail the request.
    pub(super) async fn hand_over_keytab(
        &self,
        request: &pb::PutKeytabRequest,
    ) -> Result<Response<pb::Done>, Status> {
        let node = &self.joined()?.node;
        loop {
            self.catch_up().await?;
            let settings = settings_with_keytab(&node.cluster.state(), request, node.clock.wall())?;
            match self.set_domain(settings).await {
                Err(status) if status.code() == Code::Aborted => {}
                result => return result,
            }
        }
    }

    /// Fails with [`Code::Aborted`] if the keytab in the settings is outdated.
    pub(super) async fn set_domain(
        &self,
        settings: DomainSettings,
    ) -> Result<Response<pb::Done>, Status> {
        let explain = |refusal| match refusal {
            CommandRefusal::InUse => Status::aborted("the keys have just changed; try again"),
            other => refusal_status(other, SUBJECT),
        };
        self.submit_with(ClusterCommand::SetDomain { settings: Some(settings) }, explain).await
    }
}

/// The command that asks the nodes for a new machine password.
pub(super) fn password_change_command(
    state: &ClusterState,
    request: &pb::ChangeMachinePasswordRequest,
) -> Result<ClusterCommand, Status> {
    let domain = require_domain(state)?;
    require_changeable_password(domain)?;
    let owns_password = state.machine_account().is_some_and(|account| account.owns_password);
    if domain.password_days == 0 && !owns_password && !request.take_over_account {
        return Err(Status::failed_precondition(
            "another program, such as winbind or adcli, may use the cluster's account, and would \
             stop working. If none does, add --take-over-account",
        ));
    }
    Ok(ClusterCommand::UpdateMachineAccount { update: MachineAccountUpdate::RequestChange })
}

fn require_changeable_password(domain: &DomainSettings) -> Result<(), Status> {
    if domain.ntlm == NtlmRule::AllUsers {
        return Err(Status::failed_precondition(
            "with `--ntlm all-users`, winbind shares the cluster's account and would stop working \
             if the cluster changed the password. Use `--password-days never`, and change the \
             password with Samba: see docs/domain.md",
        ));
    }
    let account = changeable_account(&domain.keytab);
    account.map(|_| ()).map_err(|error| Status::failed_precondition(error.to_string()))
}

/// The settings with the keys of another keytab. Other keys of the same realm stay for a week,
/// unless the request drops them.
pub(super) fn settings_with_keytab(
    state: &ClusterState,
    request: &pb::PutKeytabRequest,
    now: Duration,
) -> Result<DomainSettings, Status> {
    let invalid = |error: keytab::KeytabError| Status::invalid_argument(error.to_string());
    let realm = keytab::entries(&request.keytab).map_err(invalid)?[0].realm.clone();
    let before = state.domain().cloned().unwrap_or_default();
    let old_keys =
        if request.drop_old_keys { OldKeyPolicy::Drop } else { OldKeyPolicy::KeepForAWeek };
    let stored = keytab::hand_over(&before.keytab.0, &request.keytab, old_keys, now);
    let stored = stored.map_err(invalid)?;
    if stored.len() > limits::KEYTAB_BYTES {
        return Err(Status::invalid_argument(format!(
            "the new keys and those of the last week take more than {} KiB: hand over fewer keys, or add --drop-old-keys",
            limits::KEYTAB_BYTES >> 10
        )));
    }
    let keytab = Keytab(stored);
    let may_schedule = request.exclusive && changeable_account(&keytab).is_ok();
    let password_days = match may_schedule {
        true if before.realm == realm => before.password_days,
        true => DEFAULT_PASSWORD_DAYS,
        false => 0,
    };
    let retained = match before.realm == realm {
        true => before,
        // Another realm has other users and groups, and winbind has not joined it yet.
        false => DomainSettings {
            ntlm: match before.ntlm {
                NtlmRule::AllUsers => NtlmRule::ClusterUsers,
                other => other,
            },
            ..DomainSettings::default()
        },
    };
    let maps_names = request.maps_names.unwrap_or(retained.maps_names);
    Ok(DomainSettings { realm, keytab, maps_names, password_days, ..retained })
}

/// The settings with other rules.
pub(super) async fn settings_with_rules(
    node: &Node,
    request: &pb::SetDomainRulesRequest,
) -> Result<DomainSettings, Status> {
    let state = node.cluster.state();
    let mut settings = require_domain(&state)?.clone();
    if request.ntlm == Some(pb::NtlmRule::AllUsers.into()) {
        let name = node.password_domain_name().await;
        settings.short_name = name.map_err(|reason| {
            let requirement =
                "each node needs winbind as a member of the domain, with the cluster's account";
            Status::failed_precondition(format!("{requirement}: {reason}"))
        })?;
    }
    if request.ntlm.is_some() {
        settings.ntlm = match request.ntlm() {
            pb::NtlmRule::ClusterUsers => NtlmRule::ClusterUsers,
            pb::NtlmRule::AllUsers => NtlmRule::AllUsers,
            pb::NtlmRule::Nobody => NtlmRule::Nobody,
        };
    }
    settings.password_days = request.password_days.unwrap_or(settings.password_days);
    if settings.password_days != 0 {
        require_changeable_password(&settings)?;
    }
    if let Some(administrators) = &request.administrators {
        let names = PrincipalResolver::new(&state, node)?;
        names.look_up(node, administrators.sids.iter(), [].iter()).await;
        let find = |name: &String| match names.resolve_name(name)? {
            sid if sid.authority == 5 && sid.sub_authorities.first() == Some(&21) => Ok(sid),
            _ => Err(Status::invalid_argument(format!(
                "{name} is no group of a domain. Their SIDs are S-1-5-21-A-B-C-NUMBER"
            ))),
        };
        settings.administrators = administrators.sids.iter().map(find).collect::<Result<_, _>>()?;
    }
    Ok(settings)
}

/// The settings of the domain.
///
/// # Errors
/// The cluster is in no domain.
pub(super) fn require_domain(state: &ClusterState) -> Result<&DomainSettings, Status> {
    state.domain().ok_or_else(|| {
        Status::failed_precondition(
            "the cluster is in no domain; see `holdfast domain join --help` and `holdfast domain keytab --help`",
        )
    })
}

/// The domain membership, with this node's problems.
pub(super) async fn status(node: &Node) -> pb::DomainStatus {
    let state = node.cluster.state();
    let Some(domain) = state.domain() else { return pb::DomainStatus::default() };
    let now = node.clock.wall();
    let mut entries = keytab::valid_entries(&domain.keytab.0, now).unwrap_or_default();
    let keys = summarize_keys(&entries, now);
    entries.retain(KeytabEntry::is_current);
    let names = service_host_names(&entries);
    let account = entries.iter().find(|entry| entry.is_computer_account());
    let account = account.map(|entry| entry.principal.clone()).unwrap_or_default();
    let key_trouble =
        key_warning(check_keys(&entries, &*node.clock, &*node.random).await, &account);
    let mut troubles = Vec::from_iter(node.kerberos_unavailable_reason());
    troubles.extend(key_trouble.clone());
    troubles.extend(
        ServerIdentity::from_state(&state)
            .and_then(|identity| missing_name_warning(&identity, &names)),
    );
    if !entries.is_empty() && !entries.iter().any(KeytabEntry::is_aes) {
        troubles.push(
            "the keytab has no AES keys, and Windows 11 refuses others: set \
             msDS-SupportedEncryptionTypes of the account to 24, and export the keytab again"
                .to_owned(),
        );
    }
    if domain.ntlm == NtlmRule::AllUsers
        && let Err(reason) = node.password_domain_name().await
    {
        troubles
            .push(format!("users of the domain cannot log on to this node with NTLM: {reason}"));
    }
    let password_changing = is_change_wanted(&state, now);
    let password_failure = state.machine_account().and_then(|account| account.failure.clone());
    let password_failure = password_failure.filter(|_| password_changing);
    troubles.extend(
        password_failure.iter().map(|why| format!("the machine password cannot be changed: {why}")),
    );
    pb::DomainStatus {
        identity: state.domain_info().map(|info| pb::DomainIdentity {
            netbios_name: info.netbios_name.clone(),
            forest_name: info.forest_name.clone(),
            sid: info.sid.to_string(),
        }),
        password_days: domain.password_days,
        password_change_in_seconds: next_change_in(domain, now).map(|time| time.as_secs()),
        password_changing,
        password_failure,
        realm: domain.realm.clone(),
        account,
        names: names.into_iter().collect(),
        keys,
        keys_refused: key_trouble.is_some(),
        maps_names: domain.maps_names,
        ntlm: match domain.ntlm {
            NtlmRule::ClusterUsers => pb::NtlmRule::ClusterUsers,
            NtlmRule::AllUsers => pb::NtlmRule::AllUsers,
            NtlmRule::Nobody => pb::NtlmRule::Nobody,
        }
        .into(),
        administrators: domain.administrators.iter().map(Sid::to_string).collect(),
        troubles,
    }
}

/// A warning if a domain controller refuses the keys of the cluster's account.
fn key_warning(verdict: KeyVerdict, account: &str) -> Option<String> {
    match verdict {
        KeyVerdict::Accepted | KeyVerdict::Inconclusive => None,
        KeyVerdict::Outdated => Some(format!(
            "the keys of the account {account} are outdated, so that new tickets are refused: its \
             password was changed, or another cluster or host of this name has taken it over. Hand \
             over its keytab, or run `holdfast domain join --take-over-account`"
        )),
        KeyVerdict::AccountUnknown => Some(format!(
            "the domain has no account {account} any more, so that clients get no tickets: run \
             `holdfast domain join`"
        )),
        KeyVerdict::AccountDisabled => {
            Some(format!("the account {account} is disabled in the domain: enable it there"))
        }
    }
}

/// The host names in the keytab's service principals. Domain controllers map `cifs` to `host`.
fn service_host_names(entries: &[KeytabEntry<'_>]) -> BTreeSet<String> {
    let name = |entry: &KeytabEntry<'_>| match entry.principal.split_once('/') {
        Some((service, name)) if ["cifs", "host"].contains(&&*service.to_ascii_lowercase()) => {
            Some(name.to_ascii_lowercase())
        }
        _ => None,
    };
    entries.iter().filter_map(name).collect()
}

/// A warning if clients cannot get a ticket for the name of the cluster.
fn missing_name_warning(identity: &ServerIdentity, names: &BTreeSet<String>) -> Option<String> {
    let dns = &identity.names.dns;
    let netbios = identity.names.netbios.to_ascii_lowercase();
    let is_own = |name: &String| {
        name == dns || *name == netbios || name.split('.').next() == Some(netbios.as_str())
    };
    (!names.is_empty() && !names.iter().any(is_own)).then(|| {
        format!(
            "the account has no name of the cluster ({dns}): clients that connect to this name get \
             no ticket. Add the service principal name cifs/{dns} to the account"
        )
    })
}

/// One element for each key version of each uploaded keytab, the latest upload first.
fn summarize_keys(entries: &[KeytabEntry<'_>], now: Duration) -> Vec<pb::DomainKey> {
    let mut keys = BTreeMap::new();
    for entry in entries {
        let age_seconds = now.saturating_sub(entry.created).as_secs();
        let order = Reverse((entry.expires.unwrap_or(Duration::MAX), entry.version));
        let key = keys.entry(order).or_insert(pb::DomainKey {
            version: entry.version,
            age_seconds,
            aes: false,
            expires_in_seconds: entry.expires.map(|expires| expires.saturating_sub(now).as_secs()),
        });
        key.age_seconds = key.age_seconds.max(age_seconds);
        key.aes |= entry.is_aes();
    }
    keys.into_values().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_auth::test_keytabs::{TestKey, key, keytab};
    use holdfast_node::ports::Cluster;
    use holdfast_node::testing;

    use super::*;

    #[tokio::test]
    async fn replaced_keys_are_listed_with_their_expiry_until_they_are_dropped() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let put = async |new: TestKey, drop_old_keys| {
            let request = pb::PutKeytabRequest {
                keytab: keytab(&[new]),
                drop_old_keys,
                ..Default::default()
            };
            let settings =
                settings_with_keytab(&cluster.state(), &request, node.clock.wall()).unwrap();
            cluster.apply(ClusterCommand::SetDomain { settings: Some(settings) }.into());
            let keys = status(&node).await.keys.into_iter();
            keys.map(|key| (key.version, key.expires_in_seconds.is_some())).collect::<Vec<_>>()
        };
        assert_eq!(put(key(7, 1), false).await, [(7, false)]);
        assert_eq!(put(key(2, 2), false).await, [(2, false), (7, true)]);
        assert_eq!(put(key(2, 2), true).await, [(2, false)]);
    }

    #[test]
    fn only_a_new_member_with_an_account_of_its_own_gets_a_schedule() {
        for handovers in
            [[(true, 30), (true, 30)], [(true, 30), (false, 0)], [(false, 0), (true, 0)]]
        {
            let cluster = testing::SingleNodeCluster::new();
            for (exclusive, days) in handovers {
                let keytab = keytab(&[TestKey { principal: "FILES$", ..key(1, 1) }]);
                let request = pb::PutKeytabRequest { keytab, exclusive, ..Default::default() };
                let settings =
                    settings_with_keytab(&cluster.state(), &request, Duration::ZERO).unwrap();
                assert_eq!(settings.password_days, days);
                cluster.apply(ClusterCommand::SetDomain { settings: Some(settings) }.into());
                let by_hand = password_change_command(&cluster.state(), &Default::default());
                assert_eq!(by_hand.is_ok(), days != 0);
            }
        }
    }

    #[tokio::test]
    async fn too_many_keys_are_refused_with_a_remedy() {
        let (_node, cluster) = testing::node(BTreeMap::new());
        let keys: Vec<_> = (1..=1_000).map(|version| key(version, 1)).collect();
        let request = pb::PutKeytabRequest { keytab: keytab(&keys), ..Default::default() };
        let refused = settings_with_keytab(&cluster.state(), &request, Duration::ZERO).unwrap_err();
        assert!(refused.message().contains("64 KiB"), "{refused}");
    }

    #[tokio::test]
    async fn rules_of_one_realm_do_not_apply_to_another() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let put = |realm, maps_names| {
            let keytab = keytab(&[TestKey { realm, ..key(3, 7) }]);
            let request = pb::PutKeytabRequest { keytab, maps_names, ..Default::default() };
            let settings =
                settings_with_keytab(&cluster.state(), &request, Duration::ZERO).unwrap();
            cluster.apply(ClusterCommand::SetDomain { settings: Some(settings.clone()) }.into());
            settings
        };
        assert!(put("MIT", Some(true)).maps_names);
        assert!(put("MIT", None).maps_names);
        let sids = vec!["S-1-5-21-1-2-3-1200".to_owned()];
        let administrators = Some(pb::DomainAdministrators { sids });
        let ntlm = Some(pb::NtlmRule::Nobody.into());
        let request = pb::SetDomainRulesRequest { ntlm, administrators, password_days: None };
        let settings = settings_with_rules(&node, &request).await.unwrap();
        assert_eq!((settings.ntlm, settings.administrators.len()), (NtlmRule::Nobody, 1));
        cluster.apply(ClusterCommand::SetDomain { settings: Some(settings) }.into());
        let sids = vec!["S-1-5-32-544".to_owned()];
        let administrators = Some(pb::DomainAdministrators { sids });
        let request = pb::SetDomainRulesRequest { ntlm: None, administrators, password_days: None };
        assert!(settings_with_rules(&node, &request).await.is_err(), "no group of a domain");
        let ntlm = Some(pb::NtlmRule::AllUsers.into());
        let request = pb::SetDomainRulesRequest { ntlm, administrators: None, password_days: None };
        let refused = settings_with_rules(&node, &request).await.unwrap_err();
        assert!(refused.message().contains("needs winbind"), "{refused}");
        let moved = put("AD", None);
        assert_eq!((moved.maps_names, moved.ntlm), (false, NtlmRule::Nobody));
        assert!(moved.administrators.is_empty());
        let status = status(&node).await;
        assert_eq!((&*status.realm, &*status.names), ("AD", &["files".to_owned()][..]));
        assert!(status.troubles[0].contains("cifs/holdfast"), "{:?}", status.troubles);
    }
}
