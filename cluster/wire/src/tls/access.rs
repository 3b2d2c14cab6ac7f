//! Access tokens: the bearer tokens of the HTTP gateway.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::authority::KEY_PREFIX;
use super::{Error, Facts, Files, Identity, Issued, Pair, Role};
use crate::network::Network;

/// A client's certificate and its key, in one line of text. It is a secret, which neither a node nor a gateway stores.
///
/// The text is `rhat1-`, and then, in base64url without padding, the 32 bytes of an Ed25519 key and the certificate in DER.
#[derive(Clone)]
pub struct AccessToken {
    key: [u8; 32],
    certificate: Vec<u8>,
    facts: Facts,
}

impl AccessToken {
    /// The start of every token.
    pub const PREFIX: &str = "rhat1-";
    /// Ends the subject of a token's certificate, so that the audit log tells it from a certificate of the same holder.
    pub const SUBJECT_SUFFIX: &str = " (token)";

    /// Combines a certificate with its key. Returns `None` unless [`make_key`](super::make_key) has generated the key.
    pub fn new(issued: &Issued) -> Option<AccessToken> {
        let key = PrivatePkcs8KeyDer::from_pem_slice(issued.key.as_bytes()).ok()?;
        let key = key.secret_pkcs8_der().strip_prefix(&KEY_PREFIX[..])?.try_into().ok()?;
        let certificate = CertificateDer::from_pem_slice(issued.certificate.as_bytes()).ok()?.to_vec();
        Some(AccessToken { key, facts: Facts::of(&certificate)?, certificate })
    }

    /// Returns the SHA-256 of a token's text.
    pub fn digest(text: &str) -> [u8; 32] {
        let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
        *digest.as_ref().first_chunk().expect("a SHA-256 has 32 bytes")
    }

    /// Returns the serial number, in hexadecimal, by which the token is revoked.
    pub fn serial(&self) -> String {
        hex::encode(self.facts.serial_number())
    }

    /// Returns the last second of its validity, since the Unix epoch.
    pub fn expires_s(&self) -> u64 {
        self.facts.not_after_s
    }

    /// Verifies the token against the authorities that `trusting` trusts, and returns the identity to connect with. That identity
    /// follows changes of these authorities.
    ///
    /// # Errors
    /// If the key does not belong to the certificate, or none of these authorities vouches for the certificate now.
    pub fn identity(&self, trusting: &Identity, network: &dyn Network) -> Result<Identity, String> {
        let version = trusting.refresh(network);
        let key = PrivatePkcs8KeyDer::from([&KEY_PREFIX[..], &self.key[..]].concat());
        let own = Some((vec![CertificateDer::from(self.certificate.clone())], key.into()));
        let pair = Pair { authorities: trusting.pair().authorities.clone(), own };
        let name = PathBuf::from("(the token)");
        let files = Files { ca: trusting.files.ca.clone(), own: Some((name.clone(), name)) };
        match pair.check(&files, Role::Client, network) {
            Ok(()) => Ok(Identity::with_authorities_of(trusting, version, files, pair)),
            Err(Error::OutOfTime { detail, .. }) => Err(format!("the token is not valid now: {detail}")),
            // The other errors name files, which are no business of the token's sender.
            Err(_) => Err("the token is damaged, or belongs to another cluster".into()),
        }
    }
}

/// Leaves out the key.
impl fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessToken").field("facts", &self.facts).finish_non_exhaustive()
    }
}

impl fmt::Display for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", AccessToken::PREFIX, URL_SAFE_NO_PAD.encode([&self.key[..], &self.certificate[..]].concat()))
    }
}

impl FromStr for AccessToken {
    type Err = String;

    fn from_str(text: &str) -> Result<AccessToken, String> {
        let not_one = || format!("the text is not an access token, which begins with `{}`", AccessToken::PREFIX);
        let encoded = text.strip_prefix(AccessToken::PREFIX).ok_or_else(not_one)?;
        let decode = || {
            let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
            let (key, certificate) = bytes.split_first_chunk::<32>()?;
            Some(AccessToken { key: *key, certificate: certificate.to_vec(), facts: Facts::of(certificate)? })
        };
        decode().ok_or_else(|| "the token is truncated or damaged: copy the whole line".into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::RealNetwork;
    use crate::secret::redacted;
    use crate::tls::{Authority, Permission};

    #[test]
    fn the_identity_of_a_token_learns_of_a_new_authority() {
        let directory = tempfile::tempdir().unwrap();
        let [old, new] = [(); 2].map(|()| Authority::in_memory(&RealNetwork).unwrap());
        let ca = directory.path().join("ca.pem");
        std::fs::write(&ca, old.certificate()).unwrap();
        let trusting = Identity::load(Files { ca: ca.clone(), own: None }, Role::Client, &RealNetwork).unwrap();
        let token = AccessToken::new(&old.issue(Role::Client, &RealNetwork).unwrap()).unwrap();
        let identity = token.identity(&trusting, &RealNetwork).unwrap();

        std::fs::write(&ca, [new.certificate(), old.certificate()].concat()).unwrap();
        identity.refresh(&RealNetwork);
        assert_eq!(identity.pair().authorities.len(), 2);
        assert_eq!(hex::encode(&identity.principal().unwrap().serial), token.serial());
    }

    #[test]
    fn only_an_unchanged_token_of_the_same_authority_is_accepted() {
        let [ours, other] = [(); 2].map(|()| Authority::in_memory(&RealNetwork).unwrap());
        let issue = |by: &Authority| AccessToken::new(&by.issue(Role::Client, &RealNetwork).unwrap()).unwrap();
        let trusting = ours.anonymous().unwrap();
        let verify = |text: &str| text.parse::<AccessToken>()?.identity(&trusting, &RealNetwork);

        let token = issue(&ours);
        let text = token.to_string();
        let principal = verify(&text).unwrap().principal().unwrap();
        assert_eq!((principal.grant.role, hex::encode(&principal.serial)), (Permission::Use, token.serial()));
        assert_eq!(redacted(&format!("`{text}`")), "`rhat1-…`");

        assert!(verify(&issue(&other).to_string()).unwrap_err().contains("another cluster"));
        // Certificates are public, so one must be useless without its key.
        assert!(verify(&AccessToken { key: issue(&ours).key, ..token }.to_string()).is_err());
        for at in 0..text.len() {
            assert!(verify(&text[..at]).is_err(), "cut at {at}");
            let mut changed = text.clone();
            changed.replace_range(at..=at, if text.as_bytes()[at] == b'A' { "Q" } else { "A" });
            assert!(verify(&changed).is_err(), "changed at {at}");
        }
    }
}
