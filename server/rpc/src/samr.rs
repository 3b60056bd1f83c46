//! Lets users of the cluster change their own passwords ([MS-SAMR] 3.1.5.10). No call reveals
//! whether another account exists, or checks another account's password.

use holdfast_cluster::command::{ClusterCommand, Command, Credentials, KerberosKeys};
use holdfast_cluster::outcome::{CommandRefusal, Outcome};
use holdfast_host::audit::AuditKind;
use holdfast_node::limits;
use holdfast_proto::NtStatus;
use holdfast_proto::auth::kerberos_keys::kerberos_keys;
use holdfast_proto::auth::ntlmv2::NtHash;
use holdfast_proto::rpc::lsarpc::{HandleResponse, PolicyHandle};
use holdfast_proto::rpc::pdu::FaultStatus;
use holdfast_proto::rpc::samr::{self, EncryptedPassword, PasswordChange, Request};

use super::{CallResult, PipeCall, password_attempts, principals};

/// The handles that every client gets. They grant nothing, so that nothing is stored for them.
const SERVER: PolicyHandle = PolicyHandle(*b"\0\0\0\0holdfast, server");
const DOMAIN: PolicyHandle = PolicyHandle(*b"\0\0\0\0holdfast, domain");

/// The only rule for new passwords, as for those that administrators set.
const PASSWORD_LENGTH_MIN: u16 = 1;

/// Carries out one call.
pub(super) async fn handle_call(call: &PipeCall<'_>) -> CallResult {
    let request = Request::decode(call.opnum, call.stub).map_err(|_| FaultStatus::BAD_STUB_DATA)?;
    let domains = [call.with_context(principals::own_domain), principals::builtin_domain()];
    let handle = |policy, status| HandleResponse { policy, status }.encode();
    Ok(match request {
        Request::Connect => handle(SERVER, NtStatus::SUCCESS),
        Request::Connect5 => samr::server_features(SERVER),
        Request::Close(SERVER | DOMAIN) => handle(PolicyHandle::NONE, NtStatus::SUCCESS),
        Request::EnumerateDomains { server: SERVER, start } => {
            samr::domain_names(&domains.map(|domain| domain.name), start)
        }
        Request::LookupDomain { server: SERVER, name } => {
            let found = domains.iter().find(|domain| domain.name.eq_ignore_ascii_case(&name));
            samr::domain_sid(found.map(|domain| &domain.sid))
        }
        Request::OpenDomain { server: SERVER, sid } => {
            match domains.iter().any(|domain| domain.sid == sid) {
                true => handle(DOMAIN, NtStatus::SUCCESS),
                false => handle(PolicyHandle::NONE, NtStatus::NO_SUCH_DOMAIN),
            }
        }
        Request::Close(_)
        | Request::EnumerateDomains { .. }
        | Request::LookupDomain { .. }
        | Request::OpenDomain { .. } => return Err(FaultStatus::CONTEXT_MISMATCH),
        Request::GetPasswordInformation => samr::password_information(PASSWORD_LENGTH_MIN),
        Request::ChangePassword(change) => {
            change.results(change_and_audit(call, &change).await, PASSWORD_LENGTH_MIN)
        }
        Request::ReadAccounts => {
            call.audit(AuditKind::Refusals, "list accounts", "", "");
            return Err(FaultStatus::ACCESS_DENIED);
        }
        Request::Unknown(_) => return Err(FaultStatus::OP_RANGE_ERROR),
    })
}

async fn change_and_audit(call: &PipeCall<'_>, change: &PasswordChange) -> NtStatus {
    let status = change_password(call, change).await.err().unwrap_or(NtStatus::SUCCESS);
    let outcome = match status {
        NtStatus::SUCCESS => "done",
        NtStatus::ACCESS_DENIED => "refused: not the user's own account in the cluster",
        NtStatus::WRONG_PASSWORD => "refused: the old password is wrong",
        NtStatus::PASSWORD_RESTRICTION => "refused: the new password is empty",
        NtStatus::ACCOUNT_LOCKED_OUT => "refused: too many attempts",
        NtStatus::NOT_SUPPORTED => "refused: a node has to be updated first",
        _ => "unknown: the cluster has not answered",
    };
    tracing::info!(user = %call.request.session.user, outcome, "password change");
    call.audit(AuditKind::Logons, "change password", "", outcome);
    if status == NtStatus::WRONG_PASSWORD {
        tokio::time::sleep(limits::LOGON_DELAY).await;
    }
    status
}

async fn change_password(call: &PipeCall<'_>, change: &PasswordChange) -> Result<(), NtStatus> {
    let node = call.node;
    let session = &call.request.session;
    // The password may just have been changed through another node.
    node.cluster.read_index().await.map_err(|_| NtStatus::IO_TIMEOUT)?;
    let state = node.cluster.state();
    let own = state.user_by_name(&change.user).filter(|user| session.is_cluster_user(user.rid));
    let own = own.filter(|user| !user.settings.disabled).ok_or(NtStatus::ACCESS_DENIED)?;
    let user = own.settings.name.clone();
    password_attempts::reserve(node, &user).await?;

    let nt_hash = own.settings.nt_hash;
    let password = change.password.clone();
    let mut salt = [0; 16];
    node.random.fill(&mut salt);
    let derive = move || new_credentials(&password, nt_hash, u128::from_le_bytes(salt));
    let new = tokio::task::spawn_blocking(derive).await.map_err(|_| NtStatus::INTERNAL_ERROR)??;

    let old = Credentials { nt_hash, kerberos_keys: KerberosKeys::default() };
    match node
        .cluster
        .submit(Command::Cluster(ClusterCommand::ChangePassword { user, old, new }))
        .await
    {
        Ok(Outcome::Refused(CommandRefusal::InsufficientResources)) | Err(_) => {
            Err(NtStatus::IO_TIMEOUT)
        }
        // Another change of the account has come first.
        Ok(Outcome::Refused(_)) => Err(NtStatus::WRONG_PASSWORD),
        Ok(_) => Ok(()),
    }
}

fn new_credentials(
    password: &EncryptedPassword,
    old_hash: [u8; 16],
    salt: u128,
) -> Result<Credentials, NtStatus> {
    let password =
        password.decrypt(&NtHash::from_bytes(old_hash)).ok_or(NtStatus::WRONG_PASSWORD)?;
    if password.chars().count() < usize::from(PASSWORD_LENGTH_MIN) {
        return Err(NtStatus::PASSWORD_RESTRICTION);
    }
    Ok(Credentials {
        nt_hash: *NtHash::of_password(&password).expose(),
        kerberos_keys: KerberosKeys(kerberos_keys(&password, salt).to_vec()),
    })
}
