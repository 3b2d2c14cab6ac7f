//! Roles: the permissions of a certificate's holder.
//!
//! A client's certificate names its role in one URI (SAN), `spiffe://<domain>/tenant/<name>/<role>`. The domain does not matter;
//! the authority that signed the certificate does. A certificate without such a URI comes from an earlier release, or from an
//! authority that uses URIs for other purposes: its role is `use`.
//!
//! Ringhold's certificates are valid from the year before their issue. So those of tenants name the time of their issue in a second
//! URI, which tells the holders of a removed tenant from those of a later one with the same name.

use std::fmt;
use std::str::FromStr;

use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use super::{Facts, NODE_NAME, bears};

/// A client's role. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// Read status and state.
    Observe,
    /// Send messages to actors.
    Use,
    /// Change the cluster.
    Operate,
}

impl Permission {
    pub const ALL: [Permission; 3] = [Permission::Observe, Permission::Use, Permission::Operate];
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Permission::Observe => "observe",
            Permission::Use => "use",
            Permission::Operate => "operate",
        })
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Permission, String> {
        let found = Permission::ALL.into_iter().find(|role| role.to_string() == text);
        found.ok_or_else(|| format!("there is no role `{text}`: the roles are observe, use and operate"))
    }
}

/// The tenant of certificates that do not name one.
pub const DEFAULT_TENANT: &str = "default";
/// The domain in the certificates that Ringhold issues.
const DOMAIN: &str = "ringhold";
const SCHEME: &str = "spiffe://";
/// Precedes the time of a certificate's issue, in microseconds since the Unix epoch.
pub(super) const ISSUED_URI: &str = "urn:ringhold:issued:";
/// The longest name of a tenant, in bytes.
pub const TENANT_BYTES_MAX: usize = 63;

/// A role within a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub tenant: String,
    pub role: Permission,
}

impl Grant {
    /// Creates a grant for the default tenant.
    pub fn new(role: Permission) -> Grant {
        Grant { tenant: DEFAULT_TENANT.into(), role }
    }

    /// Returns the URI that names this grant in a certificate.
    pub(super) fn uri(&self) -> String {
        format!("{SCHEME}{DOMAIN}/tenant/{}/{}", self.tenant, self.role)
    }

    /// Parses the grant in a URI. Returns `None` if the URI names neither a tenant nor a role.
    fn of_uri(uri: &str) -> Result<Option<Grant>, String> {
        let Some((domain, path)) = uri.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/')) else {
            return Ok(None);
        };
        let segments: Vec<&str> = path.split('/').collect();
        let speaks_of_tenants = segments.iter().any(|segment| segment.eq_ignore_ascii_case("tenant"));
        let ends_in_role = segments.last().is_some_and(|last| last.to_ascii_lowercase().parse::<Permission>().is_ok());
        match segments[..] {
            ["tenant", tenant, role] if !domain.is_empty() => {
                check_tenant(tenant)?;
                Ok(Some(Grant { tenant: tenant.into(), role: role.parse()? }))
            }
            _ if speaks_of_tenants || ends_in_role => Err(format!("a role is written {SCHEME}DOMAIN/tenant/NAME/ROLE")),
            _ => Ok(None),
        }
    }
}

/// Checks the name of a tenant. SPIFFE allows no other characters in a path (SPIFFE ID §2.2).
pub fn check_tenant(name: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    match !name.is_empty() && name.len() <= TENANT_BYTES_MAX && name.chars().all(allowed) && name != "." && name != ".."
    {
        true => Ok(()),
        false => Err(format!(
            "a tenant's name must be 1 to {TENANT_BYTES_MAX} letters, digits, dots, dashes and underscores, and `{name}` is not"
        )),
    }
}

/// The holder of an accepted certificate, as the certificate describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The common name.
    pub subject: String,
    pub grant: Grant,
    /// The certificate names no role.
    pub is_unnamed: bool,
    /// The certificate's serial number, without leading zeros.
    pub serial: Vec<u8>,
    /// When the certificate was issued, or else when its validity began, in microseconds since the Unix epoch.
    pub issued_us: u64,
}

impl Principal {
    /// Reads the principal from a certificate in DER.
    ///
    /// # Errors
    /// A message that explains why the certificate's role is invalid.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Principal, String> {
        let broken = || "it cannot be read".to_string();
        let facts = Facts::of(certificate).ok_or_else(broken)?;
        let parsed = webpki::EndEntityCert::try_from(certificate).map_err(|_| broken())?;
        let issued_us = parsed.valid_uri_names().find_map(|uri| uri.strip_prefix(ISSUED_URI)?.parse().ok());
        let issued_us = issued_us.unwrap_or(facts.not_before_s * 1_000_000);
        let principal = |grant, is_unnamed| {
            let (subject, serial) = (facts.subject.clone(), facts.serial_number().to_vec());
            Ok(Principal { subject, grant, is_unnamed, serial, issued_us })
        };
        // Nodes take part in every decision of the cluster anyway.
        if bears(certificate, NODE_NAME) {
            return principal(Grant::new(Permission::Operate), false);
        }
        let mut grants = Vec::new();
        for uri in parsed.valid_uri_names() {
            grants.extend(
                Grant::of_uri(uri).map_err(|why| format!("it has the URI `{}`, and {why}", uri.escape_debug()))?,
            );
        }
        match grants.len() {
            0 => principal(Grant::new(Permission::Use), true),
            1 => principal(grants.remove(0), false),
            several => Err(format!("it has {several} URIs that name a role; only one is allowed")),
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, SanType};

    use super::*;

    fn certificate(names: &[&str], uris: &[&str]) -> CertificateDer<'static> {
        let names: Vec<String> = names.iter().map(|name| name.to_string()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.subject_alt_names.extend(uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())));
        params.self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap()).unwrap().der().clone()
    }

    #[test]
    fn a_certificate_names_one_role_of_one_tenant() {
        let of = |uris: &[&str]| Principal::of(&certificate(&[], uris));
        for role in Permission::ALL {
            let grant = Grant { tenant: "shop".into(), role };
            assert_eq!(of(&[&grant.uri()]).unwrap().grant, grant);
            let elsewhere = format!("spiffe://example.org/tenant/shop/{role}");
            assert_eq!(of(&["https://example.org/", &elsewhere]).unwrap().grant, grant);
        }
        assert!(Permission::Observe < Permission::Use && Permission::Use < Permission::Operate);
        for (uris, says) in [
            (&["spiffe://a/tenant/shop/root"][..], "no role `root`"),
            (&["spiffe://a/tenant/shop/Use"], "no role `Use`"),
            (&["spiffe://a/tenant//use"], "a tenant's name"),
            (&["spiffe://a/tenant/a b/use"], "a tenant's name"),
            (&["spiffe://a/tenant/shop"], "is written"),
            (&["spiffe://a/shop/operate"], "is written"),
            (&["spiffe:///tenant/shop/use"], "is written"),
            (&["spiffe://a/tenant/shop/use/more"], "is written"),
            (&["spiffe://a/tenant/shop/use", "spiffe://a/tenant/shop/operate"], "2 URIs"),
        ] {
            let why = of(uris).unwrap_err();
            assert!(why.contains(says), "{uris:?}: {why}");
        }
    }

    #[test]
    fn a_certificate_that_names_no_role_has_use_and_a_nodes_operate() {
        for uris in [&[][..], &["spiffe://example.org/ns/shop/sa/web"], &["https://example.org/tenants"]] {
            let principal = Principal::of(&certificate(&["web.example.org"], uris)).unwrap();
            assert_eq!((principal.grant.role, principal.is_unnamed), (Permission::Use, true), "{uris:?}");
        }
        assert_eq!(Principal::of(&certificate(&[NODE_NAME], &[])).unwrap().grant.role, Permission::Operate);
    }
}
