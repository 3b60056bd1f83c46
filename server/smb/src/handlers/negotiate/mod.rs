//! NEGOTIATE ([MS-SMB2] 3.3.5.3, 3.3.5.4): agrees on the latest common dialect, and on what goes
//! with it.

mod algorithms;

use std::sync::Arc;

use bytes::Bytes;
use holdfast_node::Node;
use holdfast_node::connection::Connection;
use holdfast_node::framing::{ConnectionParameters, NegotiateValidation};
use holdfast_node::limits;
use holdfast_node::request::{ConnectionContext, HandlerResponse, HandlerResult, RequestFailure};
use holdfast_node::server_identity::{self, ServerIdentity};
use holdfast_proto::NtStatus;
use holdfast_proto::crypto::{Cipher, SigningAlgorithm};
use holdfast_proto::frame::Smb1Negotiate;
use holdfast_proto::fsctl::{ValidateNegotiateInfoRequest, ValidateNegotiateInfoResponse};
use holdfast_proto::header::{Header, HeaderFlags};
use holdfast_proto::msg::negotiate::{
    self as wire, EncryptionCapabilities, GlobalCapabilities, HashAlgorithm, NegotiateContexts,
    PreauthIntegrityCapabilities, SigningCapabilities,
};
use holdfast_proto::msg::{NegotiateRequest, NegotiateResponse, Response};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{ClientGuid, Dialect, FileTime, Guid};

use self::algorithms::ConnectionAlgorithms;
use crate::dfs;

/// Length in bytes of the salt that makes this negotiation's hash chain unique.
const SALT_LENGTH: usize = 32;

/// [MS-SMB2] 2.2.3.1 reserves this type for the POSIX extensions.
const POSIX_CONTEXT: wire::NegotiateContextType = wire::NegotiateContextType::RESERVED;

/// Supported dialects, the latest first.
const DIALECTS: [Dialect; 5] = [
    Dialect::SMB_3_1_1,
    Dialect::SMB_3_0_2,
    Dialect::SMB_3_0,
    Dialect::SMB_2_1,
    Dialect::SMB_2_0_2,
];

/// What is agreed on, and which contexts the response has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct NegotiatePlan {
    dialect: Dialect,
    algorithms: ConnectionAlgorithms,
    capabilities: GlobalCapabilities,
    /// The client has sent a list of ciphers, so the response names the chosen one, or none.
    reports_cipher: bool,
    /// The client has sent a list of signing algorithms, so the response names the chosen one.
    reports_signing: bool,
    offers_posix_extensions: bool,
}

/// Agrees on dialect and algorithms.
pub async fn handle(context: ConnectionContext, request: NegotiateRequest) -> HandlerResult {
    let mut plan = plan(&request)?;
    plan.capabilities |= dfs_capability(&context.node);
    if !context.node.addresses.offers_multichannel(context.connection.path) {
        plan.capabilities = plan.capabilities.without(GlobalCapabilities::MULTI_CHANNEL);
    }
    let identity = ServerIdentity::from_state(&context.node.cluster.state())
        .ok_or(RequestFailure::NotReady)?;
    let response = respond(&context.node, &identity, &plan);
    let negotiated = plan.negotiated(&context.node, request.client_guid);
    let negotiation = (plan.dialect < Dialect::SMB_3_1_1).then(|| negotiation(&request, &response));
    context.connection.core(|core| core.set_negotiated(negotiated, negotiation, &context.message));
    Ok(HandlerResponse::success(response))
}

fn dfs_capability(node: &Node) -> GlobalCapabilities {
    match dfs::is_capable(&node.cluster.state()) {
        true => GlobalCapabilities::DFS,
        false => GlobalCapabilities::NONE,
    }
}

fn plan(request: &NegotiateRequest) -> Result<NegotiatePlan, NtStatus> {
    if request.dialects.is_empty() || request.dialects.len() > limits::DIALECTS_MAX {
        return Err(NtStatus::INVALID_PARAMETER);
    }
    let common = DIALECTS.into_iter().find(|dialect| request.dialects.contains(dialect));
    let dialect = common.ok_or(NtStatus::NOT_SUPPORTED)?;
    let offered = request.capabilities;
    let algorithms = match dialect {
        Dialect::SMB_3_1_1 => ConnectionAlgorithms::choose(&request.contexts)?,
        _ => ConnectionAlgorithms::for_dialect(dialect, offered),
    };
    Ok(NegotiatePlan {
        dialect,
        algorithms,
        capabilities: server_identity::capabilities(dialect, offered),
        reports_cipher: request.contexts.encryption.is_some(),
        reports_signing: request.contexts.signing.is_some(),
        offers_posix_extensions: request
            .contexts
            .unknown
            .iter()
            .any(|it| it.context_type == POSIX_CONTEXT),
    })
}

impl NegotiatePlan {
    fn negotiated(&self, node: &Node, client_guid: ClientGuid) -> ConnectionParameters {
        let has = |capability| self.capabilities.contains(capability);
        ConnectionParameters {
            dialect: self.dialect,
            client_guid: match self.dialect {
                Dialect::SMB_2_0_2 => random_client_guid(node),
                _ => client_guid,
            },
            signing: self.algorithms.signing,
            cipher: self.algorithms.cipher,
            capabilities: self.capabilities,
            leasing: has(GlobalCapabilities::LEASING),
            persistent_handles: has(GlobalCapabilities::PERSISTENT_HANDLES),
            offers_posix_extensions: self.offers_posix_extensions,
        }
    }
}

/// Returns a random ClientGuid for a client with 2.0.2. This dialect has none, and its clients send
/// zeros or anything. Two of them must not be taken for one.
fn random_client_guid(node: &Node) -> ClientGuid {
    let mut guid = [0; 16];
    node.random.fill(&mut guid);
    Guid(guid)
}

fn negotiation(request: &NegotiateRequest, response: &NegotiateResponse) -> NegotiateValidation {
    NegotiateValidation {
        offered: ValidateNegotiateInfoRequest {
            capabilities: request.capabilities,
            guid: request.client_guid,
            security_mode: request.security_mode,
            dialects: request.dialects.clone(),
        },
        chosen: ValidateNegotiateInfoResponse {
            capabilities: response.capabilities,
            guid: response.server_guid,
            security_mode: response.security_mode,
            dialect: response.dialect_revision,
        },
    }
}

fn respond(node: &Node, identity: &ServerIdentity, plan: &NegotiatePlan) -> NegotiateResponse {
    let contexts = match plan.dialect {
        Dialect::SMB_3_1_1 => contexts(node, plan),
        _ => NegotiateContexts::default(),
    };
    NegotiateResponse {
        capabilities: plan.capabilities,
        contexts,
        ..base_response(node, identity, plan.dialect)
    }
}

fn contexts(node: &Node, plan: &NegotiatePlan) -> NegotiateContexts {
    let mut salt = [0; SALT_LENGTH];
    node.random.fill(&mut salt);
    let cipher = plan.algorithms.cipher.map_or(0, Cipher::to_wire);
    let signing = SigningAlgorithm::to_wire(plan.algorithms.signing);
    NegotiateContexts {
        preauth: Some(PreauthIntegrityCapabilities {
            hash_algorithms: vec![HashAlgorithm::SHA_512],
            salt: Bytes::copy_from_slice(&salt),
        }),
        encryption: plan
            .reports_cipher
            .then(|| EncryptionCapabilities { ciphers: vec![wire::Cipher(cipher)] }),
        signing: plan.reports_signing.then(|| SigningCapabilities {
            signing_algorithms: vec![wire::SigningAlgorithm(signing)],
        }),
        ..NegotiateContexts::default()
    }
}

/// The fields that every NEGOTIATE response of a dialect has.
fn base_response(node: &Node, identity: &ServerIdentity, dialect: Dialect) -> NegotiateResponse {
    let now = node.clock.wall();
    let size =
        if dialect == Dialect::SMB_2_0_2 { limits::CREDIT_UNIT } else { limits::MAX_IO_SIZE };
    NegotiateResponse {
        security_mode: server_identity::SECURITY_MODE,
        dialect_revision: dialect,
        server_guid: identity.server_guid,
        max_transact_size: size,
        max_read_size: size,
        max_write_size: size,
        system_time: FileTime::from_unix(now.as_secs() as i64, now.subsec_nanos()),
        // Nodes are started one by one. The server that clients see has no start time.
        server_start_time: FileTime(0),
        security_buffer: Bytes::from(node.offered_mechanisms().hint()),
        ..NegotiateResponse::default()
    }
}

/// Responds to the NEGOTIATE of SMB 1. The response demands another NEGOTIATE with 2.1 or later
/// ([MS-SMB2] 3.3.5.3.1), or agrees on 2.0.2, which ends the negotiation (3.3.5.3.2). None if the
/// client speaks neither.
pub(crate) fn respond_to_smb1(
    node: &Arc<Node>,
    connection: &Connection,
    request: &Smb1Negotiate,
    credits: u16,
) -> Option<(Header, Response)> {
    let dialect = if request.offers_smb_2_wildcard() {
        Dialect::SMB_2_WILDCARD
    } else if request.offers_smb_2_002() {
        Dialect::SMB_2_0_2
    } else {
        return None;
    };
    let identity = ServerIdentity::from_state(&node.cluster.state())?;
    let capabilities =
        server_identity::capabilities(dialect, GlobalCapabilities::NONE) | dfs_capability(node);
    if dialect == Dialect::SMB_2_0_2 {
        let algorithms = ConnectionAlgorithms::for_dialect(dialect, GlobalCapabilities::NONE);

        let plan = NegotiatePlan {
            dialect,
            algorithms,
            capabilities,
            reports_cipher: false,
            reports_signing: false,
            offers_posix_extensions: false,
        };
        let negotiated = plan.negotiated(node, ClientGuid::default());
        connection.core(|core| core.set_negotiated(negotiated, None, &[]));
    }
    let response = NegotiateResponse { capabilities, ..base_response(node, &identity, dialect) };
    let mut header = Header::request(Opcode::NEGOTIATE, 0);
    header.flags = HeaderFlags::SERVER_TO_REDIR;
    header.credit_charge = 0;
    header.credits = credits;
    Some((header, response.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request() -> NegotiateRequest {
        NegotiateRequest {
            dialects: vec![Dialect::SMB_2_1, Dialect::SMB_3_1_1],
            capabilities: GlobalCapabilities(0x7F),
            contexts: NegotiateContexts {
                preauth: Some(PreauthIntegrityCapabilities {
                    hash_algorithms: vec![HashAlgorithm::SHA_512],
                    salt: Bytes::new(),
                }),
                encryption: Some(EncryptionCapabilities {
                    ciphers: vec![wire::Cipher::AES_256_GCM, wire::Cipher::AES_128_GCM],
                }),
                signing: Some(SigningCapabilities {
                    signing_algorithms: vec![
                        wire::SigningAlgorithm::AES_CMAC,
                        wire::SigningAlgorithm::AES_GMAC,
                    ],
                }),
                ..NegotiateContexts::default()
            },
            ..NegotiateRequest::default()
        }
    }

    #[test]
    fn the_best_common_algorithms_are_chosen() {
        let plan = plan(&request()).unwrap();
        assert_eq!(plan.dialect, Dialect::SMB_3_1_1);
        assert_eq!(plan.algorithms.signing, SigningAlgorithm::AesCmac);
        assert_eq!(plan.algorithms.cipher, Some(Cipher::Aes256Gcm));
    }

    #[test]
    fn gmac_is_never_chosen() {
        use wire::SigningAlgorithm as Offered;
        for (offered, expected) in [
            (vec![Offered::AES_GMAC, Offered::AES_CMAC], SigningAlgorithm::AesCmac),
            (vec![Offered::AES_GMAC, Offered::HMAC_SHA256], SigningAlgorithm::HmacSha256),
            // [MS-SMB2] 3.3.5.4: the algorithm if none is common.
            (vec![Offered::AES_GMAC], SigningAlgorithm::AesCmac),
        ] {
            let mut request = request();
            request.contexts.signing = Some(SigningCapabilities { signing_algorithms: offered });
            assert_eq!(plan(&request).unwrap().algorithms.signing, expected);
        }
    }

    /// [MS-SMB2] 3.3.5.4: the greatest common dialect.
    #[test]
    fn the_latest_common_dialect_is_chosen() {
        let check = |dialects: &[u16]| {
            let dialects = dialects.iter().map(|id| Dialect(*id)).collect();
            plan(&NegotiateRequest { dialects, ..request() }).map(|plan| plan.dialect)
        };
        assert_eq!(check(&[0x0202]), Ok(Dialect::SMB_2_0_2));
        assert_eq!(check(&[0x0210, 0x0202]), Ok(Dialect::SMB_2_1));
        assert_eq!(check(&[0x0202, 0x0300, 0x0210]), Ok(Dialect::SMB_3_0));
        assert_eq!(check(&[0x0302, 0x0300, 0x0399]), Ok(Dialect::SMB_3_0_2));
        assert_eq!(check(&[0x0311, 0x0302]), Ok(Dialect::SMB_3_1_1));
        for none in [0x0000, 0x02FF, 0x0310, 0x0400] {
            assert_eq!(check(&[none]), Err(NtStatus::NOT_SUPPORTED), "{none:#x}");
        }
        let many = vec![0x0311; limits::DIALECTS_MAX + 1];
        assert_eq!(check(&many), Err(NtStatus::INVALID_PARAMETER));
    }

    #[test]
    fn refusals_have_the_status_of_the_specification() {
        let check = |change: fn(&mut NegotiateRequest)| {
            let mut request = request();
            change(&mut request);
            plan(&request).unwrap_err()
        };
        assert_eq!(check(|r| r.dialects.clear()), NtStatus::INVALID_PARAMETER);
        assert_eq!(check(|r| r.contexts.preauth = None), NtStatus::INVALID_PARAMETER);
        let empty = check(|r| {
            r.contexts.encryption = Some(EncryptionCapabilities::default());
        });
        assert_eq!(empty, NtStatus::INVALID_PARAMETER);
        let unknown_hash = check(|r| {
            if let Some(preauth) = &mut r.contexts.preauth {
                preauth.hash_algorithms = vec![HashAlgorithm(9)];
            }
        });
        assert_eq!(unknown_hash, NtStatus::SMB_NO_PREAUTH_INTEGRITY_HASH_OVERLAP);
    }

    #[test]
    fn a_missing_common_cipher_is_reported_only_if_ciphers_were_offered() {
        let mut unknown = request();
        unknown.contexts.encryption =
            Some(EncryptionCapabilities { ciphers: vec![wire::Cipher(0x77)] });
        let decided = plan(&unknown).unwrap();
        assert!(decided.algorithms.cipher.is_none() && decided.reports_cipher);
        let mut bare = request();
        bare.contexts.encryption = None;
        bare.contexts.signing = None;
        let decided = plan(&bare).unwrap();
        assert!(!decided.reports_cipher && !decided.reports_signing);
        assert_eq!(decided.algorithms.signing, SigningAlgorithm::AesCmac);
    }
}
