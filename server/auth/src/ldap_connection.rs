//! An LDAP connection to a domain controller, authenticated and encrypted by Kerberos (RFC 4752).
//! All calls block.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use holdfast_gssapi::{InitiatorContext, KerberosClient, MessageProtection};
use holdfast_proto::auth::ldap::{self, LdapEntry, LdapResponse, RESPONSE_BYTES_MAX, SearchTarget};
use tokio::time::Instant;

use super::domain_passwords::DomainServiceError;
use super::system_controller::CONNECT_TIMEOUT;

pub(super) const LDAP_PORT: u16 = 389;
/// How long a controller may take for a whole response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The bit of the SASL security layer that encrypts (RFC 4752 3.3).
const CONFIDENTIALITY: u8 = 4;

/// A connection. It is unusable after an error.
pub(super) struct LdapConnection {
    stream: TcpStream,
    last_id: u32,
    /// None until the bind is complete.
    security: Option<InitiatorContext>,
}

impl LdapConnection {
    /// Connects as the account of a client that has logged on.
    pub(super) fn open(
        address: IpAddr,
        realm: &str,
        client: &KerberosClient,
    ) -> Result<LdapConnection, DomainServiceError> {
        let stream =
            TcpStream::connect_timeout(&SocketAddr::new(address, LDAP_PORT), CONNECT_TIMEOUT)?;
        stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
        let mut connection = LdapConnection { stream, last_id: 0, security: None };
        let root = connection.search(SearchTarget::Entry(""), &["dnsHostName"])?;
        let host = root.as_ref().and_then(|root| root.text("dnsHostName"));
        let host = host.filter(|host| !host.contains(['/', '@', '\\']));
        let host = host.ok_or_else(|| DomainServiceError::new("LDAP reports no host name"))?;
        // The host name is not authenticated, but only controllers may register a service name
        // that ends with the domain.
        let service = format!("ldap/{host}/{}@{realm}", realm.to_lowercase());
        let mut security = InitiatorContext::establish(client, &service, |token| {
            connection.bind(token, ldap::SASL_BIND_IN_PROGRESS)
        })?;
        let offer = security.unwrap_message(&connection.bind(&[], ldap::SASL_BIND_IN_PROGRESS)?)?;
        if offer.first().is_none_or(|layers| layers & CONFIDENTIALITY == 0) {
            return Err(DomainServiceError::new("LDAP offers no encryption"));
        }
        let mut choice = (RESPONSE_BYTES_MAX as u32).to_be_bytes();
        choice[0] = CONFIDENTIALITY;
        connection
            .bind(&security.wrap_message(&choice, MessageProtection::Signed)?, ldap::SUCCESS)?;
        connection.security = Some(security);
        Ok(connection)
    }

    /// Reads attributes of an entry. None if no entry matches, or several do.
    pub(super) fn search(
        &mut self,
        target: SearchTarget<'_>,
        attributes: &[&str],
    ) -> Result<Option<LdapEntry>, DomainServiceError> {
        let request = |id| ldap::search_request(id, target, attributes);
        let mut entries = self.exchange(request, ldap::SUCCESS)?.entries;
        Ok(entries.pop().filter(|_| entries.is_empty()))
    }

    fn bind(&mut self, token: &[u8], expected_code: u32) -> Result<Vec<u8>, DomainServiceError> {
        Ok(self.exchange(|id| ldap::bind_request(id, token), expected_code)?.token)
    }

    fn exchange(
        &mut self,
        request: impl FnOnce(u32) -> Vec<u8>,
        expected_code: u32,
    ) -> Result<LdapResponse, DomainServiceError> {
        self.last_id += 1;
        let mut request = request(self.last_id);
        if let Some(security) = &mut self.security {
            let token = security.wrap_message(&request, MessageProtection::Sealed)?;
            request = [&(token.len() as u32).to_be_bytes()[..], &token].concat();
        }
        self.stream.write_all(&request)?;
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        let mut received = Vec::new();
        let why = loop {
            received.extend(self.receive(deadline)?);
            match LdapResponse::decode(self.last_id, &received) {
                Ok(None) => {}
                Ok(Some(response)) if response.code == expected_code => return Ok(response),
                Ok(Some(LdapResponse { code, diagnostic, .. })) => {
                    break format!("LDAP result {code}: {diagnostic:?}");
                }
                Err(error) => break format!("malformed LDAP response: {error}"),
            }
        };
        Err(DomainServiceError::new(why))
    }

    /// The next bytes of a response.
    fn receive(&mut self, deadline: Instant) -> Result<Vec<u8>, DomainServiceError> {
        let mut reader = DeadlineReader { stream: &self.stream, deadline };
        let Some(security) = &mut self.security else {
            let mut buffer = [0; 4096];
            let length = reader.read(&mut buffer)?;
            return Ok(buffer[..length].to_vec());
        };
        let mut length = [0; 4];
        reader.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > RESPONSE_BYTES_MAX {
            return Err(DomainServiceError::new("an LDAP response is too long"));
        }
        let mut token = vec![0; length];
        reader.read_exact(&mut token)?;
        Ok(security.unwrap_message(&token)?)
    }
}

/// Reads until a deadline. The end of the stream is an error.
struct DeadlineReader<'a> {
    stream: &'a TcpStream,
    deadline: Instant,
}

impl Read for DeadlineReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.stream.set_read_timeout(Some(remaining))?;
        match self.stream.read(buffer)? {
            0 => Err(io::ErrorKind::ConnectionAborted.into()),
            length => Ok(length),
        }
    }
}
