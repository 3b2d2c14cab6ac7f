//! Certificates: which nodes and clients may talk to each other.
//!
//! A node and its clients present certificates issued by the same authority; connections without one are refused. If none is
//! configured, [`Authority::open_or_create`] creates an authority in the node's data directory, with a certificate for the node and
//! two for clients on this machine:
//!
//! | file | content | mode |
//! |---|---|---|
//! | `ca.pem`, `ca.key` | the authority: its certificate, which all need, and its key, which few nodes have | 0644, 0600 |
//! | `node.pem`, `node.key` | the node | 0644, 0600 |
//! | `operator.pem`, `operator.key` | a client that may change the cluster | 0644, 0600 |
//! | `client.pem`, `client.key` | a client that may send messages | 0644, 0600 |
//!
//! All keys are Ed25519. A node's certificate contains the name [`NODE_NAME`], whatever its address, and a client's does not: no
//! client can pose as a node. A client's certificate also names the client's role: see [`Grant`].
//!
//! A node that joins a cluster first presents a [`Token`], whose certificate contains [`JOIN_NAME`] and is valid only for that.
//! The node receives certificates for keys that it has generated itself: see `ringhold_cluster::enrol`. The authority's key stays where
//! the authority was created. It is handed over only for a token that contains [`AUTHORITY_NAME`] too.

mod access;
mod authority;
mod facts;
mod identity;
mod principal;
mod signing;
mod token;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};

use crate::network::Network;
use crate::wire;

pub use access::AccessToken;
pub use authority::{Authority, Issued, TOKEN_VALIDITY_MAX, keep_key, replace_pair, write_folder};
pub use authority::{identity_under, make_key, pem_certificates};
pub use facts::Facts;
pub use identity::{Identity, expiry_of_pem, holder_of, serial_of, serial_of_pem};
use identity::{Pair, private_key};
pub use principal::{DEFAULT_TENANT, Grant, Permission, Principal, TENANT_BYTES_MAX, check_tenant};
pub use signing::{SigningRequest, unhex};
pub use token::span;
pub use token::utc;
pub use token::{Token, TokenError};

/// The name in every node's certificate. Clients require it.
pub const NODE_NAME: &str = "node.ringhold";
/// The name in the certificate of a [`Token`], which allows an enrolment and nothing else.
pub const JOIN_NAME: &str = "join.ringhold";
/// The additional name in the certificate of a token whose node receives the authority's key.
pub const AUTHORITY_NAME: &str = "authority.ringhold";
/// The validity of the certificates that are issued here.
pub const VALIDITY_YEARS: i32 = 10;

/// 2025-01-01: a clock that is behind this is wrong.
const CLOCK_MIN_S: u64 = 1_735_689_600;

/// The files of an identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The authority whose certificates are accepted from the other side.
    pub ca: PathBuf,
    /// The certificate to present, and its key. Nodes refuse a client without them, and say why.
    pub own: Option<(PathBuf, PathBuf)>,
}

impl Files {
    /// Returns the files of this role in a directory made by [`Authority::open_or_create`].
    pub fn of(role: Role, folder: &Path) -> Files {
        match role {
            Role::Node => Files::node(folder),
            Role::Operator => Files::operator(folder),
            Role::Client => Files::client(folder),
        }
    }

    /// Returns the node's files in such a directory.
    pub fn node(folder: &Path) -> Files {
        Files { ca: folder.join("ca.pem"), own: Some((folder.join("node.pem"), folder.join("node.key"))) }
    }

    /// Returns the files of a client that may send messages, in such a directory.
    pub fn client(folder: &Path) -> Files {
        Files { ca: folder.join("ca.pem"), own: Some((folder.join("client.pem"), folder.join("client.key"))) }
    }

    /// Returns the files of a client that may change the cluster, in such a directory.
    pub fn operator(folder: &Path) -> Files {
        Files { ca: folder.join("ca.pem"), own: Some((folder.join("operator.pem"), folder.join("operator.key"))) }
    }
}

/// The purpose of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Node,
    /// A client that may change the cluster.
    Operator,
    /// A client that may send messages.
    Client,
}

impl Role {
    pub const ALL: [Role; 3] = [Role::Node, Role::Operator, Role::Client];

    /// Returns the grant in this role's certificate. A node's certificate needs no grant.
    fn grant(self) -> Option<Grant> {
        match self {
            Role::Node => None,
            Role::Operator => Some(Grant::new(Permission::Operate)),
            Role::Client => Some(Grant::new(Permission::Use)),
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Role::Node => "node",
            Role::Operator => "operator",
            Role::Client => "client",
        })
    }
}

/// A problem with a certificate or key. The message names the file and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read {what} {}: {source}. {}", path.display(), read_help(.source))]
    Read { what: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot write {what} {}: {source}. Make the directory writable, or configure certificates of your own", path.display())]
    Write { what: &'static str, path: PathBuf, source: io::Error },
    #[error("{} holds no {what} in PEM form ({detail}). Replace it with one", path.display())]
    Pem { what: &'static str, path: PathBuf, detail: String },
    #[error(
        "the key {} does not belong to the certificate {} ({detail}). Use a certificate and a key that were issued together",
        key.display(), certificate.display()
    )]
    KeyMismatch { certificate: PathBuf, key: PathBuf, detail: String },
    #[error("the authority {} cannot be used: {detail}. Replace it with a valid certificate", path.display())]
    Authority { path: PathBuf, detail: String },
    #[error(
        "the {role} certificate {} is not acceptable under the authority {}: {detail}. Have that authority issue \
         another, or configure the authority that issued this one",
        certificate.display(), ca.display()
    )]
    NotAcceptable { role: Role, certificate: PathBuf, ca: PathBuf, detail: String },
    #[error("the {role} certificate {} is not valid now: {detail}", certificate.display())]
    OutOfTime { role: Role, certificate: PathBuf, detail: String },
    #[error(
        "{} is missing and cannot be issued without the authority's key {}. Issue it with `ringhold cluster certificate`, or \
         copy the key there, or remove the directory so that a new authority is created (every client then needs a new certificate)",
        missing.display(), key.display()
    )]
    Incomplete { missing: PathBuf, key: PathBuf },
    #[error(
        "the authority {} was not made by ringhold with the key {}: issue {} with the tool that made it",
        ca.display(), key.display(), wanted.display()
    )]
    ForeignAuthority { ca: PathBuf, key: PathBuf, wanted: PathBuf },
    #[error(
        "there is no key {} beside the authority {}. Another node may have it. If it is kept elsewhere, issue certificates there: with \
         `ringhold cluster certificate --authority DIR`, or the tool that made the authority",
        key.display(), ca.display()
    )]
    NotOurs { ca: PathBuf, key: PathBuf },
    #[error(
        "this machine's clock says {}, and is at least {} behind: certificates issued now would expire too early. Set the \
         clock, and start again", utc(*.now_s), span(CLOCK_MIN_S.saturating_sub(*.now_s))
    )]
    Clock { now_s: u64 },
    #[error("cannot issue the requested certificate: {0}")]
    Request(String),
    #[error("cannot make {what}: {detail}")]
    Make { what: String, detail: String },
    #[error("a node needs a certificate and a key of its own: configure both")]
    NoIdentity,
}

impl Error {
    /// Returns whether the content of a file is the cause, as opposed to its permissions or the time.
    pub fn is_damage(&self) -> bool {
        match self {
            Error::Read { source, .. } => source.kind() != io::ErrorKind::PermissionDenied,
            other => !matches!(other, Error::OutOfTime { .. } | Error::Clock { .. }),
        }
    }
}

fn read_help(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound => "Check the path, or start a node once, which creates certificates",
        io::ErrorKind::PermissionDenied => "Run as the user it belongs to, or make it readable",
        _ => "Check the path",
    }
}

/// Describes why a certificate is invalid.
fn detail(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(e) => match e {
            CertificateError::UnknownIssuer => "another authority signed it".into(),
            CertificateError::BadSignature => "its signature is not the authority's".into(),
            CertificateError::ExpiredContext { time, not_after } => out_of_time(time.as_secs(), not_after.as_secs()),
            CertificateError::NotValidYetContext { time, not_before } => {
                out_of_time(time.as_secs(), not_before.as_secs())
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                format!("it does not contain the name `{NODE_NAME}`, which a node's needs")
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                "it was issued for another purpose".into()
            }
            other => other.to_string(),
        },
        other => other.to_string(),
    }
}

/// Returns whether a certificate was refused only because it has expired or is not valid yet.
fn is_about_time(error: &rustls::Error) -> bool {
    use CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. })
    )
}

/// How the certificate of a running node is renewed, for people.
pub const RENEW_NODE: &str = "On the machine of the node whose certificate it is, run `ringhold cluster certificate --role node --address \
                              ANOTHER-NODE` (without --address if that node alone has `ca.key`); the node takes it while it runs";

/// Describes a certificate outside its validity: `limit_s` is its start if that is later than `now_s`, and its end otherwise.
/// Both are seconds since the Unix epoch.
pub fn out_of_time(now_s: u64, limit_s: u64) -> String {
    let (now, limit) = (utc(now_s), utc(limit_s));
    if now_s < limit_s {
        format!(
            "it is valid from {limit} on, and this machine's clock says {now}: set the clock, which is at least {} behind",
            span(limit_s - now_s)
        )
    } else {
        format!("it expired at {limit}, and this machine's clock says {now}: renew it, or set the clock")
    }
}

/// Returns the certificate that the peer presented. The handshake has verified that the authority issued it.
pub fn shown(connection: &quinn::Connection) -> Option<CertificateDer<'static>> {
    let chain = connection.peer_identity()?.downcast::<Vec<CertificateDer<'static>>>().ok()?;
    chain.into_iter().next()
}

/// Returns whether the peer's certificate contains this name.
pub fn peer_bears(connection: &quinn::Connection, name: &'static str) -> bool {
    shown(connection).is_some_and(|certificate| bears(&certificate, name))
}

fn bears(certificate: &CertificateDer<'_>, name: &'static str) -> bool {
    let name = ServerName::try_from(name).expect("a valid name");
    ParsedCertificate::try_from(certificate).is_ok_and(|parsed| verify_server_name(&parsed, &name).is_ok())
}

/// Returns the holder of the peer's certificate.
///
/// # Errors
/// As [`Principal::of`], or if the peer presented no certificate.
pub fn principal(connection: &quinn::Connection) -> Result<Principal, String> {
    Principal::of(&shown(connection).ok_or("none was shown")?)
}

/// Accepts the same certificates as the inner verifier, and also join tokens that are expired or not valid yet. Such a token allows only an
/// enrolment, which then refuses it with both times, so that a wrong clock is noticed.
#[derive(Debug)]
struct TokensToo(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for TokensToo {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.0.verify_client_cert(own, intermediates, now);
        let is_out_of_time = verified.as_ref().is_err_and(is_about_time);
        match Facts::of(own).filter(|_| is_out_of_time && bears(own, JOIN_NAME)) {
            Some(facts) => {
                let when_it_was_good = UnixTime::since_unix_epoch(Duration::from_secs(facts.not_after_s));
                self.0.verify_client_cert(own, intermediates, when_it_was_good)
            }
            None => verified,
        }
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// Returns the TLS configuration of a node: TLS 1.3 only, this protocol only, and only clients of the identity's authority.
pub fn server_config(identity: &Identity, network: &dyn Network) -> Result<rustls::ServerConfig, Error> {
    let pair = identity.pair();
    let (Some((chain, key)), Some((certificate_file, key_file))) = (&pair.own, &identity.files.own) else {
        return Err(Error::NoIdentity);
    };
    let provider = network.crypto_provider();
    let clients = WebPkiClientVerifier::builder_with_provider(pair.roots(&identity.files)?, provider.clone())
        .build()
        .map_err(|e| Error::Authority { path: identity.files.ca.clone(), detail: e.to_string() })?;
    let clients = Arc::new(TokensToo(clients));
    let mut config = rustls::ServerConfig::builder_with_details(provider, network.time_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider has TLS 1.3")
        .with_client_cert_verifier(clients)
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(|e| Error::KeyMismatch {
            certificate: certificate_file.clone(),
            key: key_file.clone(),
            detail: detail(&e),
        })?;
    config.alpn_protocols = vec![wire::ALPN.to_vec()];
    // Every connection starts with a full handshake: there are no session tickets to store or steal.
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Returns the TLS configuration of a client, which accepts only nodes of the identity's authority.
pub fn client_config(identity: &Identity, network: &dyn Network) -> Result<rustls::ClientConfig, Error> {
    let pair = identity.pair();
    let builder = rustls::ClientConfig::builder_with_details(network.crypto_provider(), network.time_provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider has TLS 1.3")
        .with_root_certificates(pair.roots(&identity.files)?);
    let mut config = match (&pair.own, &identity.files.own) {
        (Some((chain, key)), Some((certificate_file, key_file))) => {
            builder.with_client_auth_cert(chain.clone(), key.clone_key()).map_err(|e| Error::KeyMismatch {
                certificate: certificate_file.clone(),
                key: key_file.clone(),
                detail: detail(&e),
            })?
        }
        _ => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![wire::ALPN.to_vec()];
    config.resumption = rustls::client::Resumption::disabled();
    Ok(config)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::network::RealNetwork;

    fn made() -> (tempfile::TempDir, PathBuf) {
        let temp = tempfile::tempdir().unwrap();
        let folder = temp.path().join("tls");
        Authority::open_or_create(&folder, &RealNetwork).unwrap();
        (temp, folder)
    }

    fn load(folder: &Path, role: Role) -> Result<Identity, Error> {
        Identity::load(Files::of(role, folder), role, &RealNetwork)
    }

    #[test]
    fn a_folder_is_made_whole_and_its_keys_are_private() {
        let (temp, folder) = made();
        let mut names: Vec<_> =
            fs::read_dir(&folder).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        let pairs = ["ca", "client", "node", "operator"];
        assert_eq!(names, pairs.map(|name| [format!("{name}.key"), format!("{name}.pem")]).concat());
        #[cfg(unix)]
        for key in pairs.map(|name| format!("{name}.key")) {
            use std::os::unix::fs::PermissionsExt;
            assert_eq!(fs::metadata(folder.join(key)).unwrap().permissions().mode() & 0o777, 0o600);
        }
        load(&folder, Role::Node).unwrap();
        load(&folder, Role::Client).unwrap();
        assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1, "no draft is left behind");
    }

    #[test]
    fn what_exists_is_kept_and_what_is_missing_is_issued() {
        let (_temp, folder) = made();
        let node = fs::read(folder.join("node.pem")).unwrap();
        fs::remove_file(folder.join("client.pem")).unwrap();
        Authority::open_or_create(&folder, &RealNetwork).unwrap();
        assert_eq!(fs::read(folder.join("node.pem")).unwrap(), node);
        load(&folder, Role::Client).unwrap();
        // A missing operator certificate, as from the first release, is issued as long as the authority's key is there.
        fs::remove_file(folder.join("operator.pem")).unwrap();
        Authority::open_or_create(&folder, &RealNetwork).unwrap();
        load(&folder, Role::Operator).unwrap();
        // A full disk may leave these.
        for (name, left) in [("operator.pem", ""), ("operator.key", ""), ("operator.pem", "-----BEGIN CERT")] {
            fs::write(folder.join(name), left).unwrap();
            Authority::open_or_create(&folder, &RealNetwork).unwrap();
            load(&folder, Role::Operator).unwrap();
        }
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 8, "no draft is left behind");
        fs::remove_file(folder.join("ca.key")).unwrap();
        fs::remove_file(folder.join("operator.pem")).unwrap();
        Authority::open_or_create(&folder, &RealNetwork).unwrap();
        fs::remove_file(folder.join("node.key")).unwrap();
        let error = Authority::open_or_create(&folder, &RealNetwork).unwrap_err().to_string();
        assert!(error.contains("ca.key") && error.contains("node.pem"), "{error}");
    }

    #[test]
    fn each_thing_wrong_is_named_with_its_file() {
        let (_temp, folder) = made();
        let (_other_temp, other) = made();
        let swap = |name: &str| fs::copy(other.join(name), folder.join(name)).unwrap();

        swap("node.key");
        let error = load(&folder, Role::Node).unwrap_err();
        assert!(matches!(error, Error::KeyMismatch { .. }), "{error}");
        swap("node.pem");
        let error = load(&folder, Role::Node).unwrap_err();
        assert!(matches!(error, Error::NotAcceptable { .. }), "{error}");
        assert!(error.to_string().contains("another authority signed it"), "{error}");

        let error = Identity::load(
            Files { ca: folder.join("ca.pem"), own: Files::client(&folder).own },
            Role::Node,
            &RealNetwork,
        )
        .unwrap_err();
        assert!(error.to_string().contains("node.ringhold") || error.to_string().contains("purpose"), "{error}");

        fs::write(folder.join("client.key"), "hello").unwrap();
        let error = load(&folder, Role::Client).unwrap_err().to_string();
        assert!(error.contains("client.key") && error.contains("PEM"), "{error}");
        fs::remove_file(folder.join("client.pem")).unwrap();
        let error = load(&folder, Role::Client).unwrap_err().to_string();
        assert!(error.contains("client.pem") && error.contains("Check the path"), "{error}");
    }
}
