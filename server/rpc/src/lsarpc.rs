//! The local security authority, as far as clients need it to show names in access control lists
//! ([MS-LSAT] 3.1.4, [MS-LSAD] 3.1.4.4).

use holdfast_auth::DomainQuery;
use holdfast_proto::NtStatus;
use holdfast_proto::rpc::lsarpc::{
    Domain, HandleResponse, LookupNamesResponse, LookupSidsResponse, PolicyHandle,
    PolicyInformation, QueryPolicyResponse, Request, SidUse, TranslatedName, TranslatedSid,
    no_trusted_domains, user_name,
};
use holdfast_proto::rpc::pdu::FaultStatus;
use holdfast_proto::types::Sid;

use super::principals::{self, SecurityPrincipal};
use super::{CallResult, PipeCall, RpcContext};

/// The handle that every client gets. Nothing is stored for it, so that one handle is enough for
/// all.
const POLICY: PolicyHandle = PolicyHandle(*b"\0\0\0\0holdfast, policy");

/// Carries out one call.
pub(super) async fn handle_call(call: &PipeCall<'_>) -> CallResult {
    let mut request =
        Request::decode(call.opnum, call.stub).map_err(|_| FaultStatus::BAD_STUB_DATA)?;
    let queries: Vec<DomainQuery> = call.with_context(|context| match &mut request {
        Request::LookupSids { sids, .. } => {
            sids.iter().filter_map(|sid| principals::query_for_sid(context, sid)).collect()
        }
        Request::LookupNames { names, .. } => {
            names.iter_mut().for_each(|name| principals::qualify(context, name));
            names.iter().filter_map(|name| principals::query_for_name(context, name)).collect()
        }
        _ => Vec::new(),
    });
    if !queries.is_empty() {
        call.request.pending.announce_wait();
        call.node.look_up_in_domain(queries).await;
    }
    call.with_context(|context| results(request, context, &call.request.session.user))
}

fn results(request: Request, context: &RpcContext<'_>, user: &str) -> CallResult {
    match request {
        Request::OpenPolicy => {
            Ok(HandleResponse { policy: POLICY, status: NtStatus::SUCCESS }.encode())
        }
        Request::Close(policy) => {
            check_policy_handle(policy)?;
            Ok(HandleResponse { policy: PolicyHandle::NONE, status: NtStatus::SUCCESS }.encode())
        }
        Request::QueryPolicy { policy, class } => {
            check_policy_handle(policy)?;
            Ok(QueryPolicyResponse(policy_information(class, context)).encode())
        }
        Request::LookupSids { policy, sids, flags } => {
            check_policy_handle(policy)?;
            let mut domains = ReferencedDomains::default();
            let names = sids.iter().map(|sid| domains.name_of(context, sid)).collect();
            Ok(LookupSidsResponse { domains: domains.0, names, flags }.encode())
        }
        Request::LookupNames { policy, names, form } => {
            check_policy_handle(policy)?;
            let mut domains = ReferencedDomains::default();
            let sids = names.iter().map(|name| domains.sid_of(context, name)).collect();
            Ok(LookupNamesResponse { domains: domains.0, sids, form }.encode())
        }
        Request::EnumerateTrustedDomains(policy) => {
            check_policy_handle(policy)?;
            Ok(no_trusted_domains())
        }
        Request::GetUserName { with_domain } => {
            let own = context.identity.names.netbios.as_str();
            let (domain, name) = user.split_once('\\').unwrap_or((own, user));
            Ok(user_name(name, with_domain.then_some(domain)))
        }
        Request::Unknown(_) => Err(FaultStatus::OP_RANGE_ERROR),
    }
}

fn check_policy_handle(policy: PolicyHandle) -> Result<(), FaultStatus> {
    if policy == POLICY { Ok(()) } else { Err(FaultStatus::CONTEXT_MISMATCH) }
}

fn policy_information(class: u16, context: &RpcContext<'_>) -> Result<PolicyInformation, NtStatus> {
    let primary = principals::primary_domain(context);
    let own = principals::own_domain(context);
    match class {
        PolicyInformation::PRIMARY_DOMAIN => Ok(PolicyInformation::PrimaryDomain(primary)),
        PolicyInformation::ACCOUNT_DOMAIN => Ok(PolicyInformation::AccountDomain(own)),
        PolicyInformation::SERVER_ROLE => Ok(PolicyInformation::PrimaryRole),
        PolicyInformation::DNS_DOMAIN => Ok(PolicyInformation::DnsDomain(primary)),
        _ => Err(NtStatus::INVALID_PARAMETER),
    }
}

/// The domains to which a response refers.
#[derive(Default)]
struct ReferencedDomains(Vec<Domain>);

impl ReferencedDomains {
    fn index(&mut self, domain: Domain) -> u32 {
        let at = self.0.iter().position(|known| *known == domain).unwrap_or_else(|| {
            self.0.push(domain);
            self.0.len() - 1
        });
        at as u32
    }

    fn name_of(&mut self, context: &RpcContext<'_>, sid: &Sid) -> TranslatedName {
        let domain = || principals::domains(context).find(|domain| domain.sid == *sid);
        match principals::by_sid(context, sid).or_else(domain) {
            Some(SecurityPrincipal { used_for, name, domain, .. }) => {
                TranslatedName { used_for, name, domain: Some(self.index(domain)) }
            }
            // [MS-LSAT] 3.1.4.9: the SID as text.
            None => {
                TranslatedName { used_for: SidUse::UNKNOWN, name: sid.to_string(), domain: None }
            }
        }
    }

    fn sid_of(&mut self, context: &RpcContext<'_>, name: &str) -> TranslatedSid {
        match principals::by_name(context, name)
            .or_else(|| principals::domain_by_name(context, name))
        {
            Some(SecurityPrincipal { sid, used_for, domain, .. }) => {
                TranslatedSid { used_for, sid: Some(sid), domain: Some(self.index(domain)) }
            }
            None => TranslatedSid { used_for: SidUse::UNKNOWN, sid: None, domain: None },
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::{ClusterCommand, Command, DomainSettings, UserSettings};
    use holdfast_node::access::AccessToken;
    use holdfast_node::ports::Cluster;
    use holdfast_node::server_identity::ServerIdentity;
    use holdfast_node::testing::{SingleNodeCluster, USER};
    use holdfast_proto::types::{FileTime, Guid, SessionId};

    use super::*;

    #[test]
    fn users_and_well_known_sids_are_translated_both_ways() {
        let cluster = SingleNodeCluster::new();
        let settings = UserSettings {
            name: USER.to_owned(),
            nt_hash: [0; 16],
            disabled: false,
            ..UserSettings::default()
        };
        cluster.apply(Command::Cluster(ClusterCommand::PutUser { settings, replace: false }));
        let state = cluster.state();
        let identity = ServerIdentity::from_state(&state).expect("a cluster");
        let nobody = Sid::new(5, &[7]);
        let caller = AccessToken::new(&nobody, &[]);
        let now = FileTime::default();
        let domain_names = None;
        let context = RpcContext { state: &state, identity: &identity, caller, now, domain_names };
        let own = principals::own_domain(&context);
        let qualified = format!(r"{}\ALICE", own.name.to_lowercase());
        let at = format!("alice@{}", identity.names.dns);
        for (name, domain, full) in [
            (USER, &*own.name, USER),
            (&*qualified, &*own.name, USER),
            (&*at, &*own.name, USER),
            ("everyone", "", "Everyone"),
            (r"BUILTIN\users", "BUILTIN", "Users"),
            (r"nt authority\system", "NT AUTHORITY", "SYSTEM"),
        ] {
            let mut domains = ReferencedDomains::default();
            let sid = domains.sid_of(&context, name).sid.expect(name);
            let translated = domains.name_of(&context, &sid);
            assert_eq!((&*translated.name, translated.domain), (full, Some(0)));
            assert_eq!((domains.0.len(), &*domains.0[0].name), (1, domain));
        }
        let mut domains = ReferencedDomains::default();
        for unknown in ["bob", r"elsewhere\alice", "", r"BUILTIN\alice"] {
            assert_eq!(domains.sid_of(&context, unknown).used_for, SidUse::UNKNOWN, "{unknown}");
        }
        let stranger = Sid::new(5, &[21, 1, 2, 3, 4]);
        assert_eq!(domains.name_of(&context, &stranger).name, "S-1-5-21-1-2-3-4");
        assert!(domains.0.is_empty());
    }

    #[test]
    fn domain_users_who_have_logged_on_have_the_name_of_their_domain() {
        let cluster = SingleNodeCluster::new();
        cluster.apply(Command::Cluster(ClusterCommand::SetDomain {
            settings: Some(DomainSettings::default()),
        }));
        let sid = Sid::new(5, &[21, 7, 8, 9, 1104]);
        let name = "EXAMPLE\\a\"<b>'";
        let incarnation = cluster.incarnation();
        cluster.apply(Command::LogOn {
            incarnation,
            session: SessionId::new(cluster.session_prefix(), 1),
            user: name.to_owned(),
            client_guid: Guid([1; 16]),
            dialect: 0x311,
            path: None,
            domain_sid: Some(sid.clone()),
        });
        let state = cluster.state();
        let identity = ServerIdentity::from_state(&state).expect("a cluster");
        let nobody = Sid::new(5, &[7]);
        let caller = AccessToken::new(&nobody, &[]);
        let now = FileTime::default();
        let domain_names = None;
        let context = RpcContext { state: &state, identity: &identity, caller, now, domain_names };
        let mut domains = ReferencedDomains::default();
        assert_eq!(domains.name_of(&context, &sid).name, "a\"<b>'");
        let expected = Domain { name: "EXAMPLE".to_owned(), sid: Sid::new(5, &[21, 7, 8, 9]) };
        assert_eq!(domains.0, [expected]);
        assert_eq!(domains.sid_of(&context, &name.to_lowercase()).sid, Some(sid));
        assert_eq!(domains.sid_of(&context, "OTHER\\a\"<b>'").sid, None);
    }
}
