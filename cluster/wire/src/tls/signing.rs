//! Certificate signing requests: see [`Authority::sign_request`](super::Authority::sign_request).

use rcgen::PublicKeyData;
use serde::{Deserialize, Serialize};

use super::{Error, Grant, Role, make_key};
use crate::network::Network;

/// The longest common name, in bytes (RFC 5280 appendix A.1).
const NAME_BYTES_MAX: usize = 64;

/// A certificate signing request. The private key stays with the side that created it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningRequest {
    /// The Ed25519 public key, in hexadecimal.
    pub public_key: String,
    /// The certificate's common name: for people.
    pub name: String,
    /// The client's role and tenant; `None` for a node's certificate.
    pub grant: Option<Grant>,
    /// The requested validity; `None` for the default.
    pub valid_s: Option<u64>,
}

impl SigningRequest {
    /// Creates a request with a new key. Returns the private key too, in PEM form.
    pub fn new(name: &str, grant: Option<Grant>, network: &dyn Network) -> Result<(SigningRequest, String), Error> {
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
            return Err(Error::Request(format!(
                "its name must have 1 to {NAME_BYTES_MAX} bytes, and no control characters"
            )));
        }
        let key = make_key(network)?;
        let request =
            SigningRequest { public_key: hex::encode(key.der_bytes()), name: name.into(), grant, valid_s: None };
        Ok((request, key.serialize_pem()))
    }

    /// Creates a request for a certificate in a node's `tls` folder.
    pub fn of_role(role: Role, network: &dyn Network) -> Result<(SigningRequest, String), Error> {
        SigningRequest::new(&format!("Ringhold {role}"), role.grant(), network)
    }

    /// Creates such a request for a key that the other side has created.
    pub fn for_key(role: Role, public_key: String) -> SigningRequest {
        SigningRequest { public_key, name: format!("Ringhold {role}"), grant: role.grant(), valid_s: None }
    }

    pub(super) fn public_key(&self) -> Result<[u8; 32], Error> {
        let bytes = unhex(&self.public_key).and_then(|bytes| bytes.try_into().ok());
        bytes.ok_or_else(|| Error::Request("its public key is not 32 bytes in hexadecimal".into()))
    }
}

/// Decodes hexadecimal text, which may have colons between the digits.
pub fn unhex(text: &str) -> Option<Vec<u8>> {
    let digits = text.replace(':', "");
    // A number may be written without its leading zero.
    hex::decode("0".repeat(digits.len() % 2) + &digits).ok()
}
