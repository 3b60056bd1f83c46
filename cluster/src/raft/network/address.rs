//! Which addresses nodes may use for each other.

use super::transport::PeerSecurity;
use crate::peer_address::{AddressSyntaxError, PeerAddress};

/// Why an address is not used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PeerAddressError {
    #[error("the peer address {0}")]
    Malformed(#[from] AddressSyntaxError),
    /// The address belongs to another host, or can be reached from other hosts.
    #[error(
        "the peer address {0} is not a loopback address, and the configuration file names no \
         certificates: without certificates, nodes only connect over loopback"
    )]
    NotLoopback(PeerAddress),
}

/// Reads a peer's address and checks that it may be used.
///
/// # Errors
/// The address is malformed, or reaches beyond this host although nothing protects the traffic.
pub fn parse_peer_address(
    address: &str,
    security: &PeerSecurity,
) -> Result<PeerAddress, PeerAddressError> {
    let address: PeerAddress = address.parse()?;
    if !security.reaches_other_hosts() && !address.is_loopback() {
        return Err(PeerAddressError::NotLoopback(address));
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::{PeerAddressError, PeerSecurity, parse_peer_address};

    #[test]
    fn plain_text_stays_on_loopback() {
        let plain = |address| parse_peer_address(address, &PeerSecurity::Loopback);
        assert!(plain("127.0.0.1:7000").is_ok());
        assert!(plain("[::1]:7000").is_ok());
        assert!(matches!(plain("10.0.0.1:7000"), Err(PeerAddressError::NotLoopback(_))));
        assert!(matches!(plain("0.0.0.0:7000"), Err(PeerAddressError::NotLoopback(_))));
        assert!(matches!(plain("localhost:7000"), Err(PeerAddressError::NotLoopback(_))));
        assert!(matches!(plain("localhost"), Err(PeerAddressError::Malformed(_))));
    }
}
