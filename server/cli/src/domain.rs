//! `holdfast domain`: makes the cluster a member of an Active Directory domain, or of another
//! Kerberos realm.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::{Subcommand, ValueEnum};
use holdfast_admin::{AdminClient, pb};
use holdfast_cluster::ports::RandomSource;
use holdfast_host::random::HostRandom;
use holdfast_system::input::SizeLimit;
use holdfast_system::program::{Finished, Program};
use holdfast_terminal::argument_values::{parse_days, parse_yes_or_no};
use holdfast_terminal::json;
use holdfast_terminal::node_selector::{NodeSelector, print_success};
use holdfast_terminal::{CommandResult, block_on, password};
use serde_json::{Value, json};
use tokio::time::Instant;

/// How long a command waits until the node uses a new keytab. Problems that remain are then
/// reported.
const KEYTAB_ACTIVATION_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between polls of the domain status.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long `change-password` waits for the nodes.
const PASSWORD_CHANGE_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between polls during a password change. Each poll asks a domain controller.
const PASSWORD_POLL_INTERVAL: Duration = Duration::from_secs(1);
const DAY: u64 = 24 * 60 * 60;

pub const LONG_ABOUT: &str = "Let users of an Active Directory domain log on with Kerberos.\n\n\
    The cluster has one account in the domain, with the name of the cluster. All nodes use its keys, which are \
    replicated and never shown. Each node needs the library MIT krb5 (Debian: libgssapi-krb5-2, Fedora: krb5-libs).";

/// Commands for the domain of the cluster.
#[derive(Subcommand)]
pub enum DomainCommand {
    /// Create the cluster's account in a domain, and use it
    #[command(
        long_about = "Create the cluster's account in a domain, and use it.\n\n\
            This runs the program adcli, which finds the domain by DNS. The password of the administrator is asked \
            for, or read as one line from standard input. A new member changes the password of its account every \
            30 days. Joining again changes it, too: tickets for the old one stay valid for a week.\n\n\
            The account has the name of the cluster (`holdfast cluster init --name`). If it exists and this cluster \
            does not have its keys, nothing is changed without --take-over-account.",
        after_help = "Example:\n  holdfast domain join example.org --user Administrator"
    )]
    Join {
        /// DNS name of the domain
        domain: String,
        /// User who may add computers to the domain
        #[arg(long, default_value = "Administrator")]
        user: String,
        /// Organizational unit for the account, such as OU=Servers,DC=example,DC=org
        #[arg(long, value_name = "DN")]
        ou: Option<String>,
        /// Further name by which clients connect, such as that of a floating address. Can be given
        /// several times
        #[arg(long, value_name = "DNS-NAME")]
        name: Vec<String>,
        /// Use an account that exists already. Its password changes, so that a cluster or host that
        /// uses it stops working
        #[arg(long)]
        take_over_account: bool,
        /// Refuse tickets for older keys at once, instead of a week later. For keys that somebody
        /// may have stolen
        #[arg(long)]
        drop_old_keys: bool,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Use the account whose keys a keytab has
    #[command(long_about = "Use the account whose keys a keytab has.\n\n\
        `adcli`, `net ads keytab`, `ktpass` and `kadmin ktadd` write such files. Every key of the file is used. \
        Other keys of the cluster expire a week later, because clients have tickets for them. You can remove the file afterwards.\n\n\
        Scheduled password changes stop, because the program that made the file may use the account.")]
    Keytab {
        /// The keytab
        file: PathBuf,
        /// Let users of the realm log on as the users of the cluster that have the same names. For
        /// MIT Kerberos, whose users have no SIDs. Do not use it for a Windows domain
        #[arg(long, value_name = "yes|no", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse_yes_or_no)]
        map_names: Option<bool>,
        /// Drop the keys that the file lacks at once, instead of a week later. For keys that
        /// somebody may have stolen
        #[arg(long)]
        drop_old_keys: bool,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Give the cluster's account a new random password
    #[command(long_about = "Give the cluster's account a new random password.\n\n\
        One node changes it for all. No administrator of the domain is needed, and clients do not notice. If an \
        attempt fails, this command reports the cause, and the nodes keep trying.")]
    ChangePassword {
        /// Change it although no schedule is set. Another program that uses the account stops
        /// working
        #[arg(long)]
        take_over_account: bool,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Change who may log on with NTLM, which groups administer the cluster, and how often its
    /// password changes
    Set {
        /// Who may log on with NTLM instead of Kerberos
        #[arg(long, value_enum)]
        ntlm: Option<NtlmChoice>,
        /// Group whose members are administrators, besides Domain Admins: its name or its SID.
        /// Replaces all such groups. Can be given several times. Write none for no group
        #[arg(long, value_name = "GROUP", required_unless_present_any = ["ntlm", "password_days"])]
        administrators: Vec<String>,
        /// Change the password of the cluster's account when it is this old. Another program that
        /// uses the account then stops working
        #[arg(long, value_name = "DAYS|never", value_parser = parse_password_days)]
        password_days: Option<u32>,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Show the domain, the cluster's account, its keys, and problems
    #[command(alias = "show")]
    Status {
        /// Print a JSON object, for programs
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        node: NodeSelector,
    },
    /// Leave the domain. Sessions of its users end
    #[command(long_about = "Leave the domain. Sessions of its users end.\n\n\
        Every node deletes the keys. The account stays in the domain; `adcli delete-computer` removes it.")]
    Leave {
        #[command(flatten)]
        node: NodeSelector,
    },
}

/// Who may log on with NTLM.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum NtlmChoice {
    /// Users of the cluster. Users of the domain need Kerberos
    ClusterUsers,
    /// Users of the domain, too. Each node needs winbind, which asks a domain controller
    AllUsers,
    /// Nobody
    Nobody,
}

impl NtlmChoice {
    const NAMES: [&'static str; 3] = ["cluster-users", "all-users", "nobody"];
}

/// Argument for an empty list of groups.
const NO_GROUPS: &str = "none";

pub fn run(command: DomainCommand) -> CommandResult {
    block_on(async {
        match command {
            DomainCommand::Join {
                domain,
                user,
                ou,
                name,
                take_over_account,
                drop_old_keys,
                node,
            } => {
                let mut client = node.connect().await?;
                let cluster_name = client.status().await?.cluster_name;
                let account = ComputerAccount {
                    domain,
                    user,
                    ou,
                    names: name,
                    cluster_name,
                    take_over: take_over_account,
                };
                let keytab = account.join(&client.domain_status().await?)?;
                let request = pb::PutKeytabRequest {
                    keytab,
                    maps_names: None,
                    drop_old_keys,
                    exclusive: true,
                };
                upload_keytab(&mut client, request).await
            }
            DomainCommand::Keytab { file, map_names, drop_old_keys, node } => {
                let keytab = holdfast_system::input::read_file(&file, SizeLimit::KEYTAB)
                    .map_err(|error| anyhow!("{}: {error}", file.display()))?;
                let request = pb::PutKeytabRequest {
                    keytab,
                    maps_names: map_names,
                    drop_old_keys,
                    exclusive: false,
                };
                upload_keytab(&mut node.connect().await?, request).await
            }
            DomainCommand::ChangePassword { take_over_account, node } => {
                change_password(&mut node.connect().await?, take_over_account).await
            }
            DomainCommand::Set { ntlm, administrators, password_days, node } => {
                let mut client = node.connect().await?;
                set_rules(&mut client, rules_request(ntlm, administrators, password_days)?).await
            }
            DomainCommand::Status { json, node } => {
                let status = node.connect().await?.domain_status().await?;
                print_success(if json {
                    json::to_string(&status_json(&status))
                } else {
                    format_status(&status)
                })
            }
            DomainCommand::Leave { node } => {
                node.connect().await?.leave_domain().await?;
                print_success("The cluster is in no domain any more.")
            }
        }
    })
}

/// Uploads a keytab, waits briefly until the nodes use its keys, and prints the membership.
async fn upload_keytab(client: &mut AdminClient, request: pb::PutKeytabRequest) -> CommandResult {
    client.put_keytab(request).await?;
    let deadline = Instant::now() + KEYTAB_ACTIVATION_TIMEOUT;
    let mut status = client.domain_status().await?;
    while !status.troubles.is_empty() && Instant::now() < deadline {
        tokio::time::sleep(STATUS_POLL_INTERVAL).await;
        status = client.domain_status().await?;
    }
    print_success(format_args!(
        "The cluster is a member of {}.\n{}",
        status.realm,
        format_status(&status)
    ))
}

/// Requests a new password, and waits until the account has it or an attempt has failed.
async fn change_password(client: &mut AdminClient, take_over_account: bool) -> CommandResult {
    client.change_machine_password(take_over_account).await?;
    let deadline = Instant::now() + PASSWORD_CHANGE_TIMEOUT;
    let why = loop {
        tokio::time::sleep(PASSWORD_POLL_INTERVAL).await;
        let status = client.domain_status().await?;
        if status.realm.is_empty() {
            bail!("the cluster has left the domain");
        }
        if !status.password_changing {
            return print_success(format_args!(
                "The account has new keys.\n{}",
                format_status(&status)
            ));
        }
        match status.password_failure {
            Some(why) => break why,
            None if Instant::now() >= deadline => break "no node has finished in time".to_owned(),
            None => {}
        }
    };
    bail!(
        "the password is not changed yet: {why}. The nodes keep trying; see `holdfast domain status`"
    )
}

async fn set_rules(client: &mut AdminClient, request: pb::SetDomainRulesRequest) -> CommandResult {
    let concerns_logons = request.ntlm.is_some() || request.administrators.is_some();
    client.set_domain_rules(request).await?;
    print_success(if concerns_logons {
        "Changed. It applies from the next logon."
    } else {
        "Changed."
    })
}

/// 0 stands for never.
fn parse_password_days(text: &str) -> anyhow::Result<u32> {
    match text {
        "never" => Ok(0),
        _ => parse_days(text).map_err(|error| anyhow!("{error}, or never")),
    }
}

fn rules_request(
    ntlm: Option<NtlmChoice>,
    administrators: Vec<String>,
    password_days: Option<u32>,
) -> anyhow::Result<pb::SetDomainRulesRequest> {
    let ntlm = ntlm.map(|choice| match choice {
        NtlmChoice::ClusterUsers => pb::NtlmRule::ClusterUsers.into(),
        NtlmChoice::AllUsers => pb::NtlmRule::AllUsers.into(),
        NtlmChoice::Nobody => pb::NtlmRule::Nobody.into(),
    });
    let none = administrators.iter().any(|sid| sid == NO_GROUPS);
    if none && administrators.len() > 1 {
        bail!("--administrators {NO_GROUPS} cannot be given together with a group");
    }
    let sids = if none { Vec::new() } else { administrators };
    let administrators = (none || !sids.is_empty()).then_some(pb::DomainAdministrators { sids });
    Ok(pb::SetDomainRulesRequest { ntlm, administrators, password_days })
}

/// The account that adcli is to create.
struct ComputerAccount {
    domain: String,
    user: String,
    ou: Option<String>,
    names: Vec<String>,
    /// Name of the cluster.
    cluster_name: String,
    /// An account that exists may be used, even if the cluster does not have its keys.
    take_over: bool,
}

impl ComputerAccount {
    /// Creates the account, or changes its password. Returns the keytab.
    fn join(&self, current: &pb::DomainStatus) -> anyhow::Result<Vec<u8>> {
        if !current.realm.is_empty() && !current.realm.eq_ignore_ascii_case(&self.domain) {
            bail!(
                "the cluster is a member of {}: run `holdfast domain leave` first",
                current.realm
            );
        }
        let password = password::read(&self.user)?;
        let name = format!("{}$", self.computer_name());
        let is_own = current.account.eq_ignore_ascii_case(&name) && !current.keys_refused;
        if !is_own && !self.take_over && self.exists(&password)? {
            bail!(
                "the domain has an account {name} already, and this cluster does not have its keys; nothing was \
                 changed. A cluster or host that uses the account would stop working, so each cluster needs a name \
                 of its own (`holdfast cluster init --name`). If nothing else uses it, add --take-over-account"
            );
        }
        let directory = PrivateTempDirectory::new()?;
        let keytab = directory.0.join("keytab");
        let joined = self.adcli("join", self.join_arguments(&keytab), &password)?;
        print!("{}", joined.stdout);
        eprint!("{}", joined.stderr);
        if !joined.status.success() {
            bail!("adcli has failed; nothing was changed in the cluster");
        }
        Ok(holdfast_system::input::read_file(&keytab, SizeLimit::KEYTAB)?)
    }

    /// True if the domain has an account with the name of the cluster.
    fn exists(&self, password: &str) -> anyhow::Result<bool> {
        let output = self.adcli("show-computer", vec![self.host_name()], password)?;
        let message = &output.stderr;
        // The exit status is the same as for other errors.
        if output.status.success() || message.contains("No computer account for") {
            return Ok(output.status.success());
        }
        Err(anyhow!("{}\nadcli has failed; nothing was changed in the cluster", message.trim_end()))
    }

    fn computer_name(&self) -> String {
        self.cluster_name.split('.').next().unwrap_or_default().to_uppercase()
    }

    fn host_name(&self) -> String {
        match self.cluster_name.contains('.') {
            true => self.cluster_name.to_lowercase(),
            false => format!("{}.{}", self.cluster_name, self.domain).to_lowercase(),
        }
    }

    /// Runs a subcommand of adcli that logs on as the administrator.
    fn adcli(
        &self,
        subcommand: &str,
        arguments: Vec<String>,
        password: &str,
    ) -> anyhow::Result<Finished> {
        let domain = format!("--domain={}", self.domain);
        let user = format!("--login-user={}", self.user);
        let adcli =
            Program::of_user("adcli", "adcli", &[subcommand, "--stdin-password", &domain, &user]);
        Ok(adcli.args(arguments).input(password.as_bytes())?.finish()?)
    }

    fn join_arguments(&self, keytab: &Path) -> Vec<String> {
        let mut arguments = vec![
            format!("--computer-name={}", self.computer_name()),
            format!("--host-fqdn={}", self.host_name()),
            format!("--host-keytab={}", keytab.display()),
            "--service-name=cifs".to_owned(),
        ];
        arguments.extend(self.ou.iter().map(|ou| format!("--domain-ou={ou}")));
        arguments
            .extend(self.names.iter().map(|name| format!("--add-service-principal=cifs/{name}")));
        arguments
    }
}

/// A directory for secrets that only this user can read. It is removed in the end.
struct PrivateTempDirectory(PathBuf);

impl PrivateTempDirectory {
    fn new() -> std::io::Result<PrivateTempDirectory> {
        let mut random = [0; 8];
        HostRandom.fill(&mut random);
        let name = format!("holdfast-{:016x}", u64::from_le_bytes(random));
        let path = std::env::temp_dir().join(name);
        // This fails if another user has created it.
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(PrivateTempDirectory(path))
    }
}

impl Drop for PrivateTempDirectory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            eprintln!("holdfast: remove {}, which has keys: {error}", self.0.display());
        }
    }
}

fn ntlm_rule_name(status: &pb::DomainStatus) -> &'static str {
    match status.ntlm() {
        pb::NtlmRule::ClusterUsers => NtlmChoice::NAMES[0],
        pb::NtlmRule::AllUsers => NtlmChoice::NAMES[1],
        pb::NtlmRule::Nobody => NtlmChoice::NAMES[2],
    }
}

fn format_password_schedule(status: &pb::DomainStatus) -> String {
    match status.password_change_in_seconds {
        _ if status.password_changing => "being changed".to_owned(),
        Some(seconds) => {
            format!(
                "changes every {} days, next in {} days",
                status.password_days,
                seconds.div_ceil(DAY)
            )
        }
        None => "no scheduled change".to_owned(),
    }
}

fn format_status(status: &pb::DomainStatus) -> String {
    if status.realm.is_empty() {
        return "The cluster is in no domain.".to_owned();
    }
    let or_none = |list: &[String]| match list.is_empty() {
        true => "none".to_owned(),
        false => list.join(", "),
    };
    let key = |key: &pb::DomainKey| {
        let old = if key.aes { "" } else { ", without AES" };
        let expiry = key.expires_in_seconds.map(|remaining| remaining.div_ceil(DAY));
        let expiry = expiry.map(|days| format!(", expires in {days} days")).unwrap_or_default();
        // Samba writes -1 if it does not know the version.
        let version = key.version as i32;
        format!("version {version} ({} days old{old}{expiry})", key.age_seconds / DAY)
    };
    let keys: Vec<String> = status.keys.iter().map(key).collect();
    let account = if status.account.is_empty() { "not in the keytab" } else { &status.account };
    let mut lines = vec![
        format!("realm           {}", status.realm),
        format!("account         {account}"),
        format!("names           {}", or_none(&status.names)),
        format!("keys            {}", or_none(&keys)),
        format!("password        {}", format_password_schedule(status)),
        format!("NTLM            {}", ntlm_rule_name(status)),
    ];
    if let Some(pb::DomainIdentity { netbios_name, forest_name, sid }) = &status.identity {
        lines.insert(
            1,
            format!("domain          {netbios_name}, {sid}, in the forest {forest_name}"),
        );
    }
    if !status.administrators.is_empty() {
        lines.push(format!("administrators  {}", status.administrators.join(", ")));
    }
    if status.maps_names {
        lines.push("users           those of the cluster with the same names".to_owned());
    }
    lines.extend(status.troubles.iter().map(|trouble| format!("PROBLEM         {trouble}")));
    lines.join("\n")
}

/// The status as JSON. `realm` is null if the cluster is in no domain.
fn status_json(status: &pb::DomainStatus) -> Value {
    let key = |key: &pb::DomainKey| {
        json!({
            "version": key.version,
            "age_seconds": key.age_seconds,
            "aes": key.aes,
            "expires_in_seconds": key.expires_in_seconds,
        })
    };
    json!({
        "realm": json::nonempty(&status.realm),
        "account": json::nonempty(&status.account),
        "names": status.names,
        "keys": json::array(&status.keys, key),
        "ntlm": ntlm_rule_name(status),
        "administrators": status.administrators,
        "map_names": status.maps_names,
        "netbios_name": status.identity.as_ref().map(|identity| &identity.netbios_name),
        "forest": status.identity.as_ref().map(|identity| &identity.forest_name),
        "sid": status.identity.as_ref().map(|identity| &identity.sid),
        "password_days": (status.password_days != 0).then_some(status.password_days),
        "password_change_in_seconds": status.password_change_in_seconds,
        "password_changing": status.password_changing,
        "troubles": status.troubles,
    })
}
