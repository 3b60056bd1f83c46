//! The certificate authority (CA) of a cluster. Its key issues the certificates of nodes.
//!
//! Its directory contains two files. `authority.pem` is the key with its certificate (mode 0600).
//! `trusted.pem` has the certificates that nodes must trust: this CA's and, until a
//! rotation is finished, those of earlier ones.
//!
//! All CAs of a cluster have the same name. To issue a certificate, the issuer's own
//! certificate therefore need not be read.

use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_cluster::ports::Clock;
use holdfast_cluster::raft::peer_name;
use holdfast_proto::types::{Guid, NodeId};
use holdfast_system::files::write_atomically;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use time::OffsetDateTime;
use zeroize::Zeroizing;

use super::{
    CertificateDirectory, CertificateError, CertificateParcel, ensure_private_directory,
    io_error_at,
};

/// How long a CA is valid, in days.
pub const CA_VALIDITY_DAYS: u32 = 3650;
/// How long a node's certificate is valid, in days.
pub const NODE_VALIDITY_DAYS: u32 = 730;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// Certificates are valid from some time before their creation, because clocks differ.
const CLOCK_SKEW_ALLOWANCE: Duration = DAY;

/// First words of the CA's file, before the cluster's id.
const HEADING: &str = "Authority of the Holdfast cluster ";
const KEY_PEM_HEADER: &str = "-----BEGIN PRIVATE KEY-----";
const CERTIFICATE_PEM_HEADER: &str = "-----BEGIN CERTIFICATE-----";

/// What is wrong with the content of `authority.pem`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CaFileDefect {
    #[error("its first line names no cluster")]
    NoClusterId,
    #[error("it holds no private key")]
    NoKey,
    #[error("it holds no certificate")]
    NoCertificate,
    #[error("the certificate comes before the key")]
    WrongOrder,
    #[error("its key is of an unknown type")]
    UnknownKeyType,
}

/// A cluster's CA, with its key.
pub struct CertificateAuthority {
    directory: PathBuf,
    cluster_id: Guid,
    key: KeyPair,
    certificate: String,
}

impl CertificateAuthority {
    /// Creates the CA of a cluster in a directory that has none.
    pub fn create(
        directory: &Path,
        cluster_id: Guid,
        days: u32,
        clock: &dyn Clock,
    ) -> Result<CertificateAuthority, CertificateError> {
        if key_path(directory).try_exists().map_err(io_error_at(directory))? {
            return Err(CertificateError::CaExists(directory.to_owned()));
        }
        ensure_private_directory(directory)?;
        let ca = CertificateAuthority::generate(directory, cluster_id, days, clock)?;
        ca.write_trust_bundle(&ca.certificate)?;
        ca.write()?;
        Ok(ca)
    }

    /// Opens the directory of a CA.
    pub fn open(directory: &Path) -> Result<CertificateAuthority, CertificateError> {
        let path = key_path(directory);
        let text = super::directory::read_private(&path)?;
        parse(directory, &text).map_err(|defect| CertificateError::InvalidCaFile { path, defect })
    }

    /// Opens the directory of the cluster's CA. Creates a CA if the directory has none.
    pub fn open_or_create(
        directory: &Path,
        cluster_id: Option<Guid>,
        new_id: impl FnOnce() -> Guid,
        clock: &dyn Clock,
    ) -> Result<CertificateAuthority, CertificateError> {
        if !key_path(directory).try_exists().map_err(io_error_at(directory))? {
            let id = cluster_id.unwrap_or_else(new_id);
            return CertificateAuthority::create(directory, id, CA_VALIDITY_DAYS, clock);
        }
        let ca = CertificateAuthority::open(directory)?;
        match cluster_id {
            Some(expected) if expected != ca.cluster_id => Err(CertificateError::OtherCluster {
                path: key_path(directory),
                found: ca.cluster_id.to_string(),
                expected: expected.to_string(),
            }),
            _ => Ok(ca),
        }
    }

    /// The cluster to which the CA belongs.
    pub fn cluster_id(&self) -> Guid {
        self.cluster_id
    }

    /// Path of the file with the certificates that nodes must trust.
    pub fn trust_bundle_path(&self) -> PathBuf {
        self.directory.join("trusted.pem")
    }

    /// Creates a new key and certificate for a node. Writes them and the trusted CAs to the
    /// node's directory, in place of earlier ones.
    pub fn issue(
        &self,
        node: NodeId,
        destination: &CertificateDirectory,
        days: u32,
        clock: &dyn Clock,
    ) -> Result<(), CertificateError> {
        let identity = self.generate_identity(node, days, clock)?;
        // The CAs come first, because the node may read the directory in between.
        self.install_trust_bundle(destination)?;
        destination.write_identity(&identity)
    }

    /// Creates a new key and certificate for a node, in a parcel that is sent to the node.
    pub fn issue_parcel(
        &self,
        node: NodeId,
        days: u32,
        clock: &dyn Clock,
    ) -> Result<CertificateParcel, CertificateError> {
        let trust_bundle = super::directory::read_public(&self.trust_bundle_path())?.into_bytes();
        Ok(CertificateParcel { identity: self.generate_identity(node, days, clock)?, trust_bundle })
    }

    fn generate_identity(
        &self,
        node: NodeId,
        days: u32,
        clock: &dyn Clock,
    ) -> Result<Zeroizing<String>, CertificateError> {
        let mut params = CertificateParams::new(vec![peer_name(self.cluster_id, node.0)])?;
        params.distinguished_name = common_name(format!("Holdfast node {}", node.0));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, days, clock);
        let key = KeyPair::generate()?;
        let issuer_params = ca_params(self.cluster_id);
        let issuer = Issuer::from_params(&issuer_params, &self.key);
        let certificate = params.signed_by(&key, &issuer)?;
        Ok(Zeroizing::new(key.serialize_pem() + &certificate.pem()))
    }

    /// Writes the trusted CAs to a node's directory.
    pub fn install_trust_bundle(
        &self,
        destination: &CertificateDirectory,
    ) -> Result<(), CertificateError> {
        let trusted = super::directory::read_public(&self.trust_bundle_path())?;
        destination.write_trust_bundle(trusted.as_bytes())
    }

    /// Starts a rotation: replaces this CA by a new one, which issues certificates from now on. Nodes must trust both.
    pub fn begin_rotation(
        self,
        days: u32,
        clock: &dyn Clock,
    ) -> Result<CertificateAuthority, CertificateError> {
        let trusted = super::directory::read_public(&self.trust_bundle_path())?;
        let new = CertificateAuthority::generate(&self.directory, self.cluster_id, days, clock)?;
        // If the key cannot be written, nodes trust a CA that issues nothing, which does no harm.
        new.write_trust_bundle(&(new.certificate.clone() + &trusted))?;
        new.write()?;
        Ok(new)
    }

    /// Ends a rotation: from now on, nodes must trust this CA alone.
    pub fn finish_rotation(&self) -> Result<(), CertificateError> {
        self.write_trust_bundle(&self.certificate)
    }

    fn generate(
        directory: &Path,
        cluster_id: Guid,
        days: u32,
        clock: &dyn Clock,
    ) -> Result<CertificateAuthority, CertificateError> {
        let mut params = ca_params(cluster_id);
        set_validity(&mut params, days, clock);
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?.pem();
        Ok(CertificateAuthority { directory: directory.to_owned(), cluster_id, key, certificate })
    }

    fn write(&self) -> Result<(), CertificateError> {
        let path = key_path(&self.directory);
        let text = format!(
            "{HEADING}{}\n{}{}",
            self.cluster_id,
            self.key.serialize_pem(),
            self.certificate
        );
        write_atomically(&path, text.as_bytes(), 0o600).map_err(io_error_at(&path))
    }

    fn write_trust_bundle(&self, certificates: &str) -> Result<(), CertificateError> {
        let path = self.trust_bundle_path();
        write_atomically(&path, certificates.as_bytes(), 0o644).map_err(io_error_at(&path))
    }
}

fn key_path(directory: &Path) -> PathBuf {
    directory.join("authority.pem")
}

fn parse(directory: &Path, text: &str) -> Result<CertificateAuthority, CaFileDefect> {
    let id = text.lines().next().and_then(|line| line.strip_prefix(HEADING));
    let cluster_id = id.and_then(|id| id.parse().ok()).ok_or(CaFileDefect::NoClusterId)?;
    let key_at = text.find(KEY_PEM_HEADER).ok_or(CaFileDefect::NoKey)?;
    let certificate_at = text.find(CERTIFICATE_PEM_HEADER).ok_or(CaFileDefect::NoCertificate)?;
    let key = text.get(key_at..certificate_at).ok_or(CaFileDefect::WrongOrder)?;
    Ok(CertificateAuthority {
        directory: directory.to_owned(),
        cluster_id,
        key: KeyPair::from_pem(key).map_err(|_| CaFileDefect::UnknownKeyType)?,
        certificate: text[certificate_at..].to_owned(),
    })
}

/// Parameters of a CA's certificate, except its validity.
fn ca_params(cluster_id: Guid) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(format!("Holdfast cluster {cluster_id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

pub(super) fn common_name(name: String) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

pub(super) fn set_validity(params: &mut CertificateParams, days: u32, clock: &dyn Clock) {
    let now = clock.wall();
    let at = |time: Duration| {
        let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH)
    };
    params.not_before = at(now.saturating_sub(CLOCK_SKEW_ALLOWANCE));
    params.not_after = at(now + DAY * days);
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    use tempfile::TempDir;

    use super::*;
    use crate::certificates::parse_pem_certificates;
    use holdfast_cluster::clock::HostClock;

    const CLUSTER: Guid = Guid([5; 16]);

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn certificates_stay_valid_while_the_authority_is_replaced() {
        let scratch = TempDir::new().unwrap();
        let directory = scratch.path().join("authority");
        let certificates =
            |node: u64| CertificateDirectory::at(scratch.path().join(format!("node{node}")));
        let good = |node: u64| certificates(node).credentials(CLUSTER, NodeId(node));
        CertificateAuthority::create(&directory, CLUSTER, 30, &HostClock).unwrap();
        assert_eq!(mode(&directory), 0o700);
        assert_eq!(mode(&directory.join("authority.pem")), 0o600);
        assert!(matches!(
            CertificateAuthority::create(&directory, CLUSTER, 30, &HostClock),
            Err(CertificateError::CaExists(_))
        ));

        let first = CertificateAuthority::open(&directory).unwrap();
        assert_eq!(first.cluster_id(), CLUSTER);
        for node in [1, 2] {
            first.issue(NodeId(node), &certificates(node), 30, &HostClock).unwrap();
            assert_eq!(mode(&certificates(node).identity_path()), 0o600);
            good(node).unwrap();
        }
        assert!(certificates(1).credentials(CLUSTER, NodeId(2)).is_err(), "node 1 is not node 2");

        let second = first.begin_rotation(30, &HostClock).unwrap();
        second.install_trust_bundle(&certificates(1)).unwrap();
        good(1).unwrap();
        second.issue(NodeId(1), &certificates(1), 30, &HostClock).unwrap();
        good(1).unwrap();
        assert_eq!(
            parse_pem_certificates(&fs::read(second.trust_bundle_path()).unwrap()).unwrap().len(),
            2
        );
        second.finish_rotation().unwrap();
        second.install_trust_bundle(&certificates(1)).unwrap();
        good(1).unwrap();
        // A node that did not get a new certificate gets an error.
        second.install_trust_bundle(&certificates(2)).unwrap();
        assert!(good(2).unwrap_err().to_string().contains("not from a trusted authority"));
    }

    #[test]
    fn foreign_or_readable_authority_files_are_refused() {
        let scratch = TempDir::new().unwrap();
        let directory = scratch.path();
        assert!(matches!(CertificateAuthority::open(directory), Err(CertificateError::Io { .. })));
        CertificateAuthority::create(directory, CLUSTER, 30, &HostClock).unwrap();
        let other = CertificateAuthority::open_or_create(
            directory,
            Some(Guid([6; 16])),
            || CLUSTER,
            &HostClock,
        );
        assert!(matches!(other, Err(CertificateError::OtherCluster { .. })));

        let path = directory.join("authority.pem");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        assert!(matches!(
            CertificateAuthority::open(directory),
            Err(CertificateError::KeyReadableByOthers { mode: 0o640, .. })
        ));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let whole = fs::read_to_string(&path).unwrap();
        for wrong in [
            whole.replace("Holdfast", "Steadfast"),
            whole.replace("BEGIN PRIVATE", "BEGIN PUBLIC"),
            whole.replace("BEGIN CERT", "BEGIN CURT"),
        ] {
            fs::write(&path, wrong).unwrap();
            assert!(matches!(
                CertificateAuthority::open(directory),
                Err(CertificateError::InvalidCaFile { .. })
            ));
        }
    }
}
