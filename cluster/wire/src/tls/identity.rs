//! An identity: the certificate that this side presents, its key, and the authorities that it trusts.
//!
//! An identity that was read from files follows them: after a change, new connections use the new content. A pair that is half
//! written or invalid is ignored, and the previous one stays in use.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;

use super::authority::identity_under;
use super::{Error, Facts, Files, Issued, NODE_NAME, Principal, Role, detail, is_about_time, replace_pair};
use crate::network::Network;

/// The certificate that this side presents, and the authorities that it trusts. Clones share their state and follow the same
/// files.
#[derive(Clone, Debug)]
pub struct Identity {
    pub files: Files,
    followed: Arc<Followed>,
}

#[derive(Debug)]
struct Followed {
    now: Mutex<Loaded>,
    source: Source,
}

/// The origin of an identity's changes.
#[derive(Debug)]
enum Source {
    Fixed,
    /// Its files, whose certificate must have this role.
    Files(Role),
    /// The authorities of another identity. Its own certificate never changes.
    AuthoritiesOf(Identity),
}

#[derive(Debug)]
struct Loaded {
    pair: Arc<Pair>,
    /// Grows with each change.
    version: u64,
    /// The state of the files when they were last read.
    stamps: Stamps,
    /// The state of files that could not be used, and whether that was logged.
    unusable: Option<(Stamps, bool)>,
}

/// The content of an identity at one moment.
#[derive(Debug)]
pub(super) struct Pair {
    pub authorities: Vec<CertificateDer<'static>>,
    /// The certificate chain, starting with its own certificate, and the key.
    pub own: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
}

/// Modification time, length and inode of each file; `None` if it does not exist.
type Stamps = Vec<Option<(i64, i64, u64, u64)>>;

fn stamps(files: &Files) -> Stamps {
    let own = files.own.iter().flat_map(|(certificate, key)| [certificate, key]);
    let stamp = |path: &PathBuf| fs::metadata(path).ok().map(|m| (m.mtime(), m.mtime_nsec(), m.len(), m.ino()));
    std::iter::once(&files.ca).chain(own).map(stamp).collect()
}

impl Identity {
    /// Reads an identity, and checks that the key belongs to the certificate and that the authority signed it for `role`.
    pub fn load(files: Files, role: Role, network: &dyn Network) -> Result<Identity, Error> {
        // Taken before the files are read, so that a concurrent write causes another read.
        let stamps = stamps(&files);
        let pair = Pair::read(&files)?;
        pair.check(&files, role, network)?;
        Ok(Identity::holding(files, pair, stamps, Source::Files(role)))
    }

    /// Creates an identity that follows no files.
    pub(super) fn fixed(files: Files, pair: Pair) -> Identity {
        Identity::holding(files, pair, Stamps::new(), Source::Fixed)
    }

    /// Creates an identity that follows the authorities of `other`, from this version on.
    pub(super) fn with_authorities_of(other: &Identity, version: u64, files: Files, pair: Pair) -> Identity {
        let identity = Identity::holding(files, pair, Stamps::new(), Source::AuthoritiesOf(other.clone()));
        identity.followed.now.lock().version = version;
        identity
    }

    fn holding(files: Files, pair: Pair, stamps: Stamps, source: Source) -> Identity {
        let now = Loaded { pair: Arc::new(pair), version: 0, stamps, unusable: None };
        Identity { files, followed: Arc::new(Followed { now: Mutex::new(now), source }) }
    }

    /// Returns an identity with this certificate and with `other`'s trust anchors, for example while one authority replaces
    /// another.
    #[must_use]
    pub fn believing(self, other: &Identity) -> Identity {
        let pair = self.pair().trusting(other);
        let files = Files { ca: other.files.ca.clone(), ..self.files };
        Identity::fixed(files, pair)
    }

    pub(super) fn pair(&self) -> Arc<Pair> {
        self.followed.now.lock().pair.clone()
    }

    /// Returns the principal that peers read from its certificate; `None` if they will refuse it.
    pub fn principal(&self) -> Option<Principal> {
        let pair = self.pair();
        let (chain, _) = pair.own.as_ref()?;
        Principal::of(chain.first()?).ok()
    }

    /// Returns whether it follows its files.
    pub fn is_followed(&self) -> bool {
        matches!(self.followed.source, Source::Files(_))
    }

    /// Returns the last second at which its whole certificate chain is valid, since the Unix epoch.
    pub fn expires_s(&self) -> Option<u64> {
        let pair = self.pair();
        let (chain, _) = pair.own.as_ref()?;
        chain.iter().filter_map(|certificate| Some(Facts::of(certificate)?.not_after_s)).min()
    }

    /// Replaces the node's certificate and key in its files, provided that its authorities vouch for the new one.
    pub fn replace(&self, issued: &Issued, network: &dyn Network) -> Result<(), Error> {
        let folder = self.files.ca.parent().unwrap_or(Path::new(""));
        let authority = fs::read_to_string(&self.files.ca).map_err(|source| Error::Read {
            what: "the authority's certificate",
            path: self.files.ca.clone(),
            source,
        })?;
        identity_under(&authority, folder, issued, Role::Node, network)?;
        replace_pair(folder, Role::Node, issued, network)
    }

    /// Derives a secret for this purpose from the private key. It stays the same across restarts for as long as the key does, so
    /// that peers recognise the tokens derived from it.
    pub fn derived(&self, purpose: &[u8]) -> Option<[u8; 32]> {
        let pair = self.pair();
        let (_, key) = pair.own.as_ref()?;
        let secret = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key.secret_der());
        let tag = ring::hmac::sign(&secret, purpose);
        Some(*tag.as_ref().first_chunk().expect("a SHA-256 has 32 bytes"))
    }

    /// Reads its files again if they have changed. Returns a version that grows with each change. This may block on the disk, but
    /// not concurrent connection attempts.
    pub fn refresh(&self, network: &dyn Network) -> u64 {
        let (version, known) = {
            let now = self.followed.now.lock();
            (now.version, now.stamps.clone())
        };
        let role = match &self.followed.source {
            Source::Fixed => return version,
            Source::Files(role) => *role,
            Source::AuthoritiesOf(other) => {
                let (version, mut now) = (other.refresh(network), self.followed.now.lock());
                if version > now.version {
                    (now.pair, now.version) = (Arc::new(now.pair.trusting(other)), version);
                }
                return now.version;
            }
        };
        let found = stamps(&self.files);
        if found == known {
            return version;
        }
        let read = Pair::read(&self.files).and_then(|pair| pair.check(&self.files, role, network).map(|()| pair));
        let mut now = self.followed.now.lock();
        match read {
            Ok(pair) => {
                let (own, ca) = (self.files.own.as_ref().map(|(own, _)| own), &self.files.ca);
                tracing::info!(certificate = ?own, ?ca, "the certificates have changed: new connections use them");
                *now = Loaded { pair: Arc::new(pair), version: now.version + 1, stamps: found, unusable: None };
            }
            Err(why) => {
                // The files may be half written. Warn only if the next refresh finds them unchanged.
                let (is_same, was_told) = match &now.unusable {
                    Some((stamps, told)) => (*stamps == found, *told),
                    None => (false, false),
                };
                if is_same && !was_told {
                    tracing::warn!("the changed certificates cannot be used; the previous ones stay in use: {why}");
                }
                now.unusable = Some((found, is_same));
            }
        }
        now.version
    }
}

impl Pair {
    /// Returns a copy with the authorities of `other`.
    fn trusting(&self, other: &Identity) -> Pair {
        let own = self.own.as_ref().map(|(chain, key)| (chain.clone(), key.clone_key()));
        Pair { authorities: other.pair().authorities.clone(), own }
    }

    fn read(files: &Files) -> Result<Pair, Error> {
        let authorities = certificates(&files.ca, "the authority's certificate")?;
        let own = match &files.own {
            None => None,
            Some((certificate, key)) => Some((certificates(certificate, "certificate")?, private_key(key)?)),
        };
        Ok(Pair { authorities, own })
    }

    pub fn roots(&self, files: &Files) -> Result<Arc<RootCertStore>, Error> {
        let mut roots = RootCertStore::empty();
        for authority in &self.authorities {
            roots
                .add(authority.clone())
                .map_err(|e| Error::Authority { path: files.ca.clone(), detail: detail(&e) })?;
        }
        Ok(Arc::new(roots))
    }

    pub fn check(&self, files: &Files, role: Role, network: &dyn Network) -> Result<(), Error> {
        let roots = self.roots(files)?;
        let (Some((chain, key)), Some((certificate_file, key_file))) = (&self.own, &files.own) else {
            return if role == Role::Node { Err(Error::NoIdentity) } else { Ok(()) };
        };
        let provider = network.crypto_provider();
        rustls::sign::CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider).map_err(|e| {
            Error::KeyMismatch { certificate: certificate_file.clone(), key: key_file.clone(), detail: detail(&e) }
        })?;
        let now = network.time_provider().current_time().unwrap_or(UnixTime::since_unix_epoch(Default::default()));
        let (own, intermediates) = chain.split_first().expect("a chain that was read is not empty");
        let authority = |e: rustls::server::VerifierBuilderError| Error::Authority {
            path: files.ca.clone(),
            detail: e.to_string(),
        };
        let verified = match role {
            Role::Node => {
                let name = ServerName::try_from(NODE_NAME).expect("a valid name");
                WebPkiServerVerifier::builder_with_provider(roots, provider)
                    .build()
                    .map_err(authority)?
                    .verify_server_cert(own, intermediates, &name, &[], now)
                    .map(|_| ())
            }
            Role::Operator | Role::Client => WebPkiClientVerifier::builder_with_provider(roots, provider)
                .build()
                .map_err(authority)?
                .verify_client_cert(own, intermediates, now)
                .map(|_| ()),
        };
        verified.map_err(|e| {
            let (certificate, ca, detail) = (certificate_file.clone(), files.ca.clone(), detail(&e));
            match is_about_time(&e) {
                true => Error::OutOfTime { role, certificate, detail },
                false => Error::NotAcceptable { role, certificate, ca, detail },
            }
        })
    }
}

fn certificates(path: &Path, what: &'static str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = fs::read(path).map_err(|source| Error::Read { what, path: path.into(), source })?;
    let bad = |detail: String| Error::Pem { what: "certificate", path: path.into(), detail };
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let all = all.map_err(|e| bad(e.to_string()))?;
    if all.is_empty() { Err(bad("no CERTIFICATE section".into())) } else { Ok(all) }
}

/// Returns the serial number of the first certificate in a file, without leading zeros, and its expiry in seconds since the Unix
/// epoch.
pub fn serial_of(path: &Path) -> Result<(Vec<u8>, u64), Error> {
    let facts = certificates(path, "certificate")?.first().and_then(|certificate| Facts::of(certificate));
    let unreadable = || Error::Pem { what: "certificate", path: path.into(), detail: "it cannot be read".into() };
    facts.map(|facts| (facts.serial_number().to_vec(), facts.not_after_s)).ok_or_else(unreadable)
}

/// Returns the holder of the first certificate in a file; `None` if it cannot be read, or names no valid role.
pub fn holder_of(path: &Path) -> Option<Principal> {
    Principal::of(certificates(path, "certificate").ok()?.first()?).ok()
}

/// Returns the serial number of the first certificate in a PEM text, in the form that revocation takes.
pub fn serial_of_pem(pem: &str) -> Option<String> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    Facts::of(&certificate).map(|facts| hex::encode(facts.serial_number()))
}

/// Returns the expiry of the first certificate in a PEM text, in seconds since the Unix epoch.
pub fn expiry_of_pem(pem: &str) -> Option<u64> {
    Some(Facts::of(&CertificateDer::from_pem_slice(pem.as_bytes()).ok()?)?.not_after_s)
}

pub(super) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    let pem = fs::read(path).map_err(|source| Error::Read { what: "key", path: path.into(), source })?;
    PrivateKeyDer::from_pem_slice(&pem).map_err(|e| Error::Pem {
        what: "private key",
        path: path.into(),
        detail: e.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::RealNetwork;
    use crate::tls::{Authority, replace_pair};

    fn pair_of(folder: &Path) -> Pair {
        Pair::read(&Files::node(folder)).unwrap()
    }

    #[test]
    fn files_that_change_are_followed_and_what_is_half_written_is_not() {
        let temp = tempfile::tempdir().unwrap();
        let folder = temp.path().join("tls");
        Authority::open_or_create(&folder, &RealNetwork).unwrap();
        let identity = Identity::load(Files::node(&folder), Role::Node, &RealNetwork).unwrap();
        let (clone, shown) = (identity.clone(), || identity.pair().own.as_ref().unwrap().0[0].clone());
        let before = shown();
        assert_eq!(identity.refresh(&RealNetwork), 0);

        let renewed = Authority::of(&identity).unwrap().issue(Role::Node, &RealNetwork).unwrap();
        fs::write(folder.join("node.key"), &renewed.key).unwrap();
        for _ in 0..3 {
            assert_eq!(
                (identity.refresh(&RealNetwork), shown()),
                (0, before.clone()),
                "the new certificate is not written yet"
            );
        }
        fs::write(folder.join("node.pem"), &renewed.certificate[..80]).unwrap();
        assert_eq!((identity.refresh(&RealNetwork), shown()), (0, before.clone()), "it is half written");
        fs::write(folder.join("node.pem"), &renewed.certificate).unwrap();
        assert_eq!(clone.refresh(&RealNetwork), 1);
        assert_ne!(shown(), before, "clones share their state");

        // Another authority replaces the first at run time: it is trusted beside the old one, and then issues the certificates.
        let other = temp.path().join("other");
        Authority::open_or_create(&other, &RealNetwork).unwrap();
        let both = [other.join("ca.pem"), folder.join("ca.pem")].map(|ca| fs::read_to_string(ca).unwrap()).concat();
        fs::write(folder.join("ca.pem"), both).unwrap();
        assert_eq!(identity.refresh(&RealNetwork), 2, "certificates of both authorities are valid");
        let token =
            || Authority::of(&identity).unwrap().token("c", std::time::Duration::from_secs(60), &RealNetwork).unwrap();
        let authorities = pair_of(&folder).authorities;
        assert_eq!(token().authority(), &*authorities[1], "the token names the authority whose key signs it");
        fs::copy(other.join("ca.key"), folder.join("ca.key")).unwrap();
        let issued = Authority::of(&identity).unwrap().issue(Role::Node, &RealNetwork).unwrap();
        replace_pair(&folder, Role::Node, &issued, &RealNetwork).unwrap();
        assert_eq!(identity.refresh(&RealNetwork), 3);
        assert_eq!(token().authority(), &*authorities[0]);
        fs::copy(other.join("ca.pem"), folder.join("ca.pem")).unwrap();
        assert_eq!(identity.refresh(&RealNetwork), 4, "the old authority is no longer needed");

        fs::remove_file(folder.join("node.pem")).unwrap();
        assert_eq!((identity.refresh(&RealNetwork), shown() == before), (4, false), "deleted files stay in use");
    }
}
