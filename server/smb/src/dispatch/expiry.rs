//! What a request gets once its session has expired ([MS-SMB2] 3.3.5.2.9).

use std::sync::Arc;
use std::time::Duration;

use holdfast_node::Node;
use holdfast_node::request::RequestFailure;
use holdfast_node::session::Session;
use holdfast_proto::NtStatus;

/// For how long after the end of its ticket a Mac is served, so that a planned stop can bring it to rest. Kerberos itself
/// tolerates five minutes.
const MAC_GRACE: Duration = Duration::from_secs(30);

/// Fails if the session has expired.
///
/// A Mac never renews a session. It would give its program EIO for the status, and then reconnect. So it loses its connection
/// instead, logs on with a new ticket, and repeats its requests.
pub(crate) fn check(node: &Arc<Node>, session: &Session) -> Result<(), RequestFailure> {
    if !session.is_expired(node) {
        return Ok(());
    }
    let may_reconnect =
        session.has_negotiated_aapl() && !session.is_account_revoked(&node.cluster.state());
    match session.time_since_ticket_expiry(node).filter(|_| may_reconnect) {
        Some(time) if time < MAC_GRACE => {
            node.stop_session(session.id);
            Ok(())
        }
        Some(_) => Err(RequestFailure::Disconnect("a Mac's ticket has expired")),
        None => Err(NtStatus::NETWORK_SESSION_EXPIRED.into()),
    }
}
