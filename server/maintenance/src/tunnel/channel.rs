//! The connection on which two servers pair. Its messages are no secrets, but each is authenticated.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

use holdfast_cluster::clock::HostClock;
use holdfast_cluster::ports::Clock;
use ring::hmac;
use rustix::net::sockopt;
use serde::{Deserialize, Serialize};

use super::settings::{InviteeAnswer, PairingSecret, random_bytes};

/// Tells a caller from the nodes and from DRBD, which connect to the same ports. No greeting of theirs is shorter.
const GREETING: &[u8; 8] = b"HFPAIR01";
const GREETING_TIMEOUT: Duration = Duration::from_secs(3);
/// WireGuard repeats a handshake after 5 s.
pub const TUNNEL_TIMEOUT: Duration = Duration::from_secs(12);
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(45);
/// Sent through the tunnel in both directions. It fills packets of any size that a link can have.
pub const PROBE_BYTES: usize = 128 << 10;

/// In the order of a pairing. The two sides take turns.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PairingMessage {
    Propose(InviteeAnswer),
    /// The inviter has added the proposed key for a test.
    Ready,
    /// The test has passed at the invited server.
    Commit,
    Committed,
    /// In the place of `Ready` or `Committed`.
    Refused(String),
}

pub struct PairingChannel {
    stream: TcpStream,
    /// Derived from the secret and a random number of each side, so that no message fits another connection.
    key: hmac::Key,
    /// The number of messages so far, so that none can be repeated or reflected.
    count: u8,
}

/// Connects, and sends the greeting.
pub fn call(address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&address, limit)?;
    set_timeouts(&stream, limit)?;
    stream.write_all(GREETING)?;
    Ok(stream)
}

/// Waits for a connection with the greeting, until `deadline` on the boot clock.
pub fn await_call(listener: &TcpListener, deadline: Duration) -> io::Result<Option<TcpStream>> {
    while let Some(left) = deadline.checked_sub(HostClock.boot()).filter(|left| !left.is_zero()) {
        sockopt::set_socket_timeout(listener, sockopt::Timeout::Recv, Some(left))?;
        let mut stream = match listener.accept() {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            accepted => accepted?.0,
        };
        set_timeouts(&stream, GREETING_TIMEOUT)?;
        let mut greeting = [0; GREETING.len()];
        if stream.read_exact(&mut greeting).is_ok() && greeting == *GREETING {
            return Ok(Some(stream));
        }
    }
    Ok(None)
}

pub fn set_timeouts(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    stream.set_read_timeout(Some(limit))?;
    stream.set_write_timeout(Some(limit))
}

impl PairingChannel {
    pub fn open(
        mut stream: TcpStream,
        secret: &PairingSecret,
        is_caller: bool,
    ) -> io::Result<Self> {
        let own = random_bytes();
        stream.write_all(&own)?;
        let mut other = [0; 32];
        stream.read_exact(&mut other)?;
        let nonces = if is_caller { [own, other] } else { [other, own] };
        let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), nonces.as_flattened());
        set_timeouts(&stream, MESSAGE_TIMEOUT)?;
        Ok(PairingChannel {
            stream,
            key: hmac::Key::new(hmac::HMAC_SHA256, key.as_ref()),
            count: 0,
        })
    }

    pub fn send(&mut self, message: &PairingMessage) -> io::Result<()> {
        let content = serde_json::to_vec(message)?;
        let length = u16::try_from(content.len()).map_err(io::Error::other)?;
        let numbered = self.number(&content);
        let tag = hmac::sign(&self.key, &numbered);
        self.stream.write_all(&[&length.to_be_bytes()[..], &content, tag.as_ref()].concat())
    }

    pub fn receive(&mut self) -> io::Result<PairingMessage> {
        let mut length = [0; 2];
        self.stream.read_exact(&mut length)?;
        let mut content = vec![0; usize::from(u16::from_be_bytes(length))];
        self.stream.read_exact(&mut content)?;
        let mut tag = [0; 32];
        self.stream.read_exact(&mut tag)?;
        let numbered = self.number(&content);
        hmac::verify(&self.key, &numbered, &tag)
            .map_err(|_| io::Error::other("the other host has the secret of another invitation"))?;
        Ok(serde_json::from_slice(&content)?)
    }

    fn number(&mut self, content: &[u8]) -> Vec<u8> {
        self.count += 1;
        [&[self.count], content].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What an inviter with this secret makes of a proposal, after a node has connected to the same port.
    fn proposal_for(secret: PairingSecret) -> io::Result<PairingMessage> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        TcpStream::connect(address).unwrap().write_all(b"another protocol").unwrap();
        let caller = call(address, MESSAGE_TIMEOUT).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let stream = await_call(&listener, HostClock.boot() + MESSAGE_TIMEOUT);
                let mut channel =
                    PairingChannel::open(stream.unwrap().unwrap(), &[1; 32], false).unwrap();
                channel.send(&PairingMessage::Propose(InviteeAnswer::Clear)).unwrap();
            });
            PairingChannel::open(caller, &secret, true)?.receive()
        })
    }

    #[test]
    fn only_the_invited_host_can_answer() {
        assert_eq!(proposal_for([1; 32]).unwrap(), PairingMessage::Propose(InviteeAnswer::Clear));
        assert!(proposal_for([2; 32]).unwrap_err().to_string().contains("another invitation"));
    }

    #[test]
    fn the_wait_for_a_call_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(
            await_call(&listener, HostClock.boot() + Duration::from_millis(10)).unwrap().is_none()
        );
    }
}
