//! Checks that logons and tree connects on any node obey changed settings of users, shares and encryption
//! (`docs/access.md`, `docs/shares.md`), and that a logon ends the previous session of its client.

use std::time::Duration;

use holdfast_client::{ClientOffer, LogonError};
use holdfast_cluster::command::{
    ClusterCommand, Command, ShareEntry, SharePolicy, ShareSettings, UserSettings,
};
use holdfast_log_sim::RandomChoice;
use holdfast_proto::NtStatus;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::crypto::Cipher;
use holdfast_proto::types::{AccessMask, Dialect, Sid};

use super::client::{LogonRequest, RuleClient, refusal_of};
use super::{ExpectedRefusals, RuleResult, RuleRun, expect, requests, user_settings};

const CASES: usize = 14;
/// Far longer than a logon takes.
const REPLICA_LAG: Duration = Duration::from_millis(200);
const NAME: &str = "guarded";
/// The network of all simulated clients, and another one.
const OWN_NETWORK: &str = "10.0.1.0/24";
const OTHER_NETWORK: &str = "10.0.9.0/24";

#[derive(Debug)]
struct LogonCase {
    is_disabled: bool,
    has_new_password: bool,
    allowed_network: Option<&'static str>,
    denied_network: Option<&'static str>,
    min_dialect: Option<(&'static str, Dialect)>,
    share_encrypts: bool,
    cluster_encrypts: bool,
    marked_shares_only: bool,
    accepts_unencrypted: bool,
    /// What the client offers.
    dialect: &'static [Dialect],
    can_encrypt: bool,
}

pub async fn check(run: &mut RuleRun) -> RuleResult {
    for number in 0..CASES {
        let case = LogonCase::draw(run, number.is_multiple_of(2));
        run.begin_case(&case);
        for command in case.commands(run) {
            run.administer(command).await?;
        }
        case.check(run).await?;
    }
    run.administer(Command::Cluster(ClusterCommand::SetEncryption {
        required: false,
        accept_unencrypted: false,
        marked_shares_only: false,
    }))
    .await?;
    for node in 1..=run.world.plan.nodes {
        check_previous_session(run, node).await?;
    }
    Ok(())
}

/// [MS-SMB2] 3.3.5.5.3: the previous session ends, also if the replica of `node` does not have it yet.
async fn check_previous_session(run: &mut RuleRun, node: u64) -> RuleResult {
    run.begin_case(&("previous session", node));
    run.world.apply_late(node, REPLICA_LAG, run.world.plan.recovery_timeout);
    let usual = run.logon_request(&RuleRun::share_name(true));
    let first = run.log_on(LogonRequest { node: node % run.world.plan.nodes + 1, ..usual }).await?;
    let previous_session = first.session.session;
    let _second =
        run.log_on(LogonRequest { node, previous_session, ..first.logon.clone() }).await?;
    run.world.delays.clear();
    let is_left = run.state_of(node).await?.session(previous_session).is_some();
    expect("that the previous session is left", is_left, false)
}

impl LogonCase {
    fn draw(run: &mut RuleRun, marked_shares_only: bool) -> LogonCase {
        let networks = [Some(OWN_NETWORK), Some(OTHER_NETWORK)];
        let minimums = [
            ("3.0", Dialect::SMB_3_0),
            ("3.0.2", Dialect::SMB_3_0_2),
            ("3.1.1", Dialect::SMB_3_1_1),
        ];
        LogonCase {
            is_disabled: run.percent(8),
            has_new_password: run.percent(8),
            allowed_network: run.vary(None, 25, &networks),
            denied_network: run.vary(None, 25, &networks),
            min_dialect: run.vary(None, 35, &minimums.map(Some)),
            share_encrypts: run.percent(20),
            cluster_encrypts: run.percent(20),
            marked_shares_only,
            accepts_unencrypted: run.percent(30),
            dialect: run.pick(&[&[Dialect::SMB_3_0_2], &[Dialect::SMB_3_1_1]]),
            can_encrypt: run.percent(50),
        }
    }

    fn commands(&self, run: &RuleRun) -> [Command; 3] {
        let mut user = UserSettings { disabled: self.is_disabled, ..user_settings(NAME) };
        if self.has_new_password {
            user.nt_hash = *NtHash::of_password("another one").expose();
        }
        let networks = |network: Option<&str>| {
            network.into_iter().map(|network| network.parse().expect("a valid network")).collect()
        };
        let policy = SharePolicy {
            allowed_networks: networks(self.allowed_network),
            denied_networks: networks(self.denied_network),
            min_dialect: self.min_dialect.map(|(name, _)| name.to_owned()),
            ..SharePolicy::default()
        };
        let settings =
            ShareSettings { encrypt: self.share_encrypts, policy, ..run.share_settings(NAME) };
        [
            Command::Cluster(ClusterCommand::PutUser { settings: user, replace: true }),
            Command::Cluster(ClusterCommand::ImportShare {
                settings,
                entries: Vec::new(),
                audit: 0,
                replace: true,
            }),
            Command::Cluster(ClusterCommand::SetEncryption {
                required: self.cluster_encrypts,
                accept_unencrypted: self.accepts_unencrypted,
                marked_shares_only: self.marked_shares_only,
            }),
        ]
    }

    fn refusals(&self) -> ExpectedRefusals<NtStatus> {
        let is_shut_out = self.allowed_network == Some(OTHER_NETWORK)
            || self.denied_network == Some(OWN_NETWORK)
            || self.min_dialect.is_some_and(|(_, oldest)| self.dialect[0] < oldest);
        // [MS-SMB2] 3.3.5.5, 3.3.5.7.
        let lacks_encryption =
            self.needs_encryption() && !self.can_encrypt && !self.accepts_unencrypted;
        let mut refusals = ExpectedRefusals::new();
        refusals.add_if(self.has_new_password || self.is_disabled, NtStatus::LOGON_FAILURE);
        refusals.add_if(is_shut_out || lacks_encryption, NtStatus::ACCESS_DENIED);
        refusals
    }

    fn needs_encryption(&self) -> bool {
        self.share_encrypts || self.cluster_encrypts
    }

    async fn check(&self, run: &mut RuleRun) -> RuleResult {
        let usual = run.logon_request(NAME);
        let ciphers: &[Cipher] = if self.can_encrypt { &[Cipher::Aes128Ccm] } else { &[] };
        let offer = ClientOffer { dialects: self.dialect, ciphers, ..usual.offer };
        let result = run.try_log_on(LogonRequest { user: NAME.to_owned(), offer, ..usual }).await?;
        self.refusals().check("the logon", logon_refusal(&result))?;
        let Ok(client) = result else { return Ok(()) };
        expect(
            "the use of encryption",
            client.session.is_encrypted,
            (self.needs_encryption() || !self.marked_shares_only) && self.can_encrypt,
        )?;
        check_second_dialect(run, &client).await?;
        check_changed_access(run, &client).await
    }
}

/// A logon without a status has broken the protocol, which no rule allows.
fn logon_refusal(result: &Result<RuleClient, LogonError>) -> Option<NtStatus> {
    result.as_ref().err().map(|error| match error {
        LogonError::Refused(_, status) => *status,
        LogonError::NoResponse | LogonError::Guest | LogonError::NoCipher => NtStatus::UNSUCCESSFUL,
    })
}

/// [MS-SMB2] 3.3.5.5.3: a client has the same dialect on all its connections.
async fn check_second_dialect(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    let offer = ClientOffer { dialects: &[Dialect::SMB_3_0], ..client.logon.offer };
    let logon = LogonRequest { node: run.any_node(), offer, ..client.logon.clone() };
    let result = run.try_log_on(logon).await?;
    expect(
        "the refusal of another dialect",
        logon_refusal(&result),
        Some(NtStatus::USER_SESSION_DELETED),
    )
}

/// A change of the rights to a share applies to clients that are connected to it.
async fn check_changed_access(run: &mut RuleRun, client: &RuleClient) -> RuleResult {
    let request = requests::create(&run.new_name(), requests::READ_WRITE);
    client.open_briefly(request).await?;
    let entries = vec![ShareEntry {
        sid: Sid::everyone(),
        access: AccessMask::FILE_GENERIC_READ,
        denied: false,
    }];
    let share = NAME.to_owned();
    run.administer(Command::Cluster(ClusterCommand::ChangeShareAccess {
        share,
        entries,
        removed: Vec::new(),
        allow_everyone: false,
    }))
    .await?;
    let created =
        client.try_briefly(requests::create(&run.new_name(), AccessMask::READ_DATA)).await?;
    expect("the refusal of a new file", refusal_of(&created), Some(NtStatus::ACCESS_DENIED))
}
