//! The certificate authority that Ringhold creates. It issues certificates, and its key can be handed from node to node.

use std::fmt;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ED25519, PublicKeyData, SanType, SerialNumber, SignatureAlgorithm, date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use super::principal::{DEFAULT_TENANT, ISSUED_URI};
use super::token::Token;
use super::{
    AUTHORITY_NAME, CLOCK_MIN_S, Error, Files, Identity, JOIN_NAME, NODE_NAME, Pair, Role, SigningRequest,
    VALIDITY_YEARS, check_tenant, private_key,
};
use crate::network::Network;

/// The longest validity of a join token.
pub const TOKEN_VALIDITY_MAX: Duration = Duration::from_secs(365 * 86_400);

/// A certificate authority that Ringhold created. It can issue certificates for nodes and clients.
pub struct Authority {
    /// The directory of its files. For an authority in memory, the name that errors use for it.
    folder: PathBuf,
    certificate: String,
    key: KeyPair,
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("folder", &self.folder).finish_non_exhaustive()
    }
}

/// A certificate and its key, in PEM form.
#[derive(Clone)]
pub struct Issued {
    pub certificate: String,
    pub key: String,
}

impl Authority {
    /// Ensures that `folder` holds an authority, and certificates issued by it for the node and for clients. Creates everything
    /// in an empty directory, issues missing certificates, and leaves existing files alone.
    pub fn open_or_create(folder: &Path, network: &dyn Network) -> Result<(), Error> {
        let ca = folder.join("ca.pem");
        if !ca.exists() && !folder.join("ca.key").exists() {
            return Authority::in_memory(network)?.create(folder, network);
        }
        let is_missing =
            |role: &Role| !folder.join(format!("{role}.pem")).exists() || !folder.join(format!("{role}.key")).exists();
        if is_missing(&Role::Node) || !ca.exists() {
            let issued = Authority::open(folder, Role::Node)?.issue(Role::Node, network)?;
            replace_pair(folder, Role::Node, &issued, network)?;
        }
        // A node runs without the other certificates. The first release issued none for operators.
        for role in [Role::Operator, Role::Client] {
            if (is_missing(&role) || !holds_pair(folder, role)) && folder.join("ca.key").exists() {
                let issued = Authority::open(folder, role).and_then(|ours| ours.issue(role, network));
                if let Err(why) = issued.and_then(|issued| replace_pair(folder, role, &issued, network)) {
                    tracing::warn!("cannot issue a {role} certificate for this machine: {why}");
                }
            }
        }
        Ok(())
    }

    /// Replaces the damaged or missing certificates and keys in a directory that has the authority's key, and returns the errors that
    /// it has repaired. Leaves expired certificates alone, and does nothing without that key.
    pub fn repair(folder: &Path, network: &dyn Network) -> Vec<Error> {
        let mut repaired = Vec::new();
        let mut damaged = Role::ALL.map(|role| damage_of(folder, role, network));
        // A readable `ca.pem` stays, because it may have replaced an authority whose key has leaked.
        let is_authority_lost = matches!(&damaged[0], Some(Error::Read { path, .. } | Error::Pem { path, .. } | Error::Authority { path, .. }) if path.ends_with("ca.pem"));
        if is_authority_lost && restore_authority(folder, network).is_some() {
            repaired.extend(damaged[0].take());
            damaged = Role::ALL.map(|role| damage_of(folder, role, network));
        }
        for (role, damage) in Role::ALL.into_iter().zip(damaged) {
            let issue = || replace_pair(folder, role, &Authority::open(folder, role)?.issue(role, network)?, network);
            repaired.extend(damage.filter(|_| issue().is_ok()));
        }
        repaired
    }

    /// Returns the damage to the files in a directory, if it exists. A node needs only its own certificate, so the others may be
    /// absent, and so may the authority's key.
    pub fn check(folder: &Path, network: &dyn Network) -> Vec<Error> {
        let has_file = |role: &Role| ["pem", "key"].iter().any(|kind| folder.join(format!("{role}.{kind}")).exists());
        let mut found: Vec<Error> =
            Role::ALL.into_iter().filter(has_file).filter_map(|role| damage_of(folder, role, network)).collect();
        if found.is_empty() && folder.join("ca.key").exists() {
            let issued = Authority::open(folder, Role::Node).and_then(|authority| authority.issue(Role::Node, network));
            found.extend(issued.err().filter(Error::is_damage));
        }
        found
    }

    /// Creates a new authority that exists only in memory.
    pub fn in_memory(network: &dyn Network) -> Result<Authority, Error> {
        let now_s = network.wall_us() / 1_000_000;
        if now_s < CLOCK_MIN_S {
            return Err(Error::Clock { now_s });
        }
        let key = make_key(network)?;
        let made = authority_params(&key, network)?
            .self_signed(&key)
            .map_err(|e| Error::Make { what: "an authority".into(), detail: e.to_string() })?;
        Ok(Authority { folder: PathBuf::from("(in memory)"), certificate: made.pem(), key })
    }

    /// Reads an authority that [`Authority::open_or_create`] made, to issue a certificate for `wanted`.
    pub fn open(folder: &Path, wanted: Role) -> Result<Authority, Error> {
        let (ca, key) = (folder.join("ca.pem"), folder.join("ca.key"));
        let wanted = folder.join(format!("{wanted}.pem"));
        if !key.exists() {
            return Err(Error::Incomplete { missing: wanted, key });
        }
        Authority::read(ca, key, wanted)
    }

    /// Reads the authority of an identity. Ringhold stores the authority's key beside its certificate (`ca.key` beside `ca.pem`).
    pub fn of(identity: &Identity) -> Result<Authority, Error> {
        let ca = identity.files.ca.clone();
        let key = ca.with_extension("key");
        if !key.exists() {
            return Err(Error::NotOurs { ca, key });
        }
        Authority::read(ca.clone(), key, ca)
    }

    fn read(ca: PathBuf, key_file: PathBuf, wanted: PathBuf) -> Result<Authority, Error> {
        let certificate = fs::read_to_string(&ca).map_err(|source| Error::Read {
            what: "the authority's certificate",
            path: ca.clone(),
            source,
        })?;
        let PrivateKeyDer::Pkcs8(key) = private_key(&key_file)? else {
            return Err(Error::ForeignAuthority { ca, key: key_file, wanted });
        };
        let Ok(key) = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519) else {
            return Err(Error::ForeignAuthority { ca, key: key_file, wanted });
        };
        let folder = ca.parent().unwrap_or(Path::new("")).into();
        Ok(Authority { folder, certificate, key })
    }

    /// Rebuilds an authority that another node has handed over.
    fn handed(certificate: String, key: &str) -> Result<Authority, Error> {
        let broken = |e: rcgen::Error| Error::Make { what: "the authority of the key".into(), detail: e.to_string() };
        let key = KeyPair::from_pem_and_sign_algo(key, &PKCS_ED25519).map_err(broken)?;
        Ok(Authority { folder: PathBuf::from("(as another node has it)"), certificate, key })
    }

    /// Returns its private key, for a node that is to have it as well.
    pub fn key_pem(&self) -> String {
        self.key.serialize_pem()
    }

    /// Returns the certificate that peers must trust.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Issues a certificate, with a new key.
    pub fn issue(&self, role: Role, network: &dyn Network) -> Result<Issued, Error> {
        let (request, key) = SigningRequest::of_role(role, network)?;
        let issued = Issued { certificate: self.certify(&request, network)?, key };
        // Peers could not find the issuer if the authority's certificate had another name than the one derived from this key.
        identity_under(&self.certificate, &self.folder, &issued, role, network).map_err(|_| self.foreign(role))?;
        Ok(issued)
    }

    /// Signs the request of another party, which keeps the private key.
    pub fn sign_request(&self, request: &SigningRequest, network: &dyn Network) -> Result<String, Error> {
        // Issuing a certificate first verifies that `ca.pem` and `ca.key` belong together.
        self.issue(Role::Client, network).map_err(|_| self.foreign(Role::Node))?;
        self.certify(request, network)
    }

    fn certify(&self, request: &SigningRequest, network: &dyn Network) -> Result<String, Error> {
        let key = PublicKey(request.public_key()?);
        let (names, purposes) = match &request.grant {
            // Nodes connect to each other, so each is also a client.
            None => (
                vec![NODE_NAME.to_owned()],
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
            ),
            Some(_) => (vec![], vec![ExtendedKeyUsagePurpose::ClientAuth]),
        };
        let mut params = params(&request.name, names, network)?;
        if let Some(grant) = &request.grant {
            check_tenant(&grant.tenant).map_err(Error::Request)?;
            let issued = (grant.tenant != DEFAULT_TENANT).then(|| format!("{ISSUED_URI}{}", network.wall_us()));
            for uri in [grant.uri()].into_iter().chain(issued) {
                params.subject_alt_names.push(SanType::URI(uri.try_into().expect("a tenant's name is ASCII")));
            }
        }
        if let Some(valid_s) = request.valid_s {
            let until_s = (network.wall_us() / 1_000_000).saturating_add(valid_s);
            params.not_after =
                params.not_after.min(date_time_ymd(1970, 1, 1) + Duration::from_secs(until_s.min(YEAR_2100_S)));
        }
        self.sign(format!("the certificate `{}`", request.name), params, purposes, &key, network).map(|made| made.pem())
    }

    fn sign(
        &self,
        what: String,
        mut params: CertificateParams,
        purposes: Vec<ExtendedKeyUsagePurpose>,
        key: &impl PublicKeyData,
        network: &dyn Network,
    ) -> Result<rcgen::Certificate, Error> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = purposes;
        let issuer = Issuer::new(authority_params(&self.key, network)?, &self.key);
        params.signed_by(key, &issuer).map_err(|e| Error::Make { what, detail: e.to_string() })
    }

    fn foreign(&self, role: Role) -> Error {
        Error::ForeignAuthority {
            ca: self.folder.join("ca.pem"),
            key: self.folder.join("ca.key"),
            wanted: self.folder.join(format!("{role}.pem")),
        }
    }

    /// Creates a token that lets one node join the cluster, once, within `validity` (at most [`TOKEN_VALIDITY_MAX`]).
    pub fn token(&self, cluster: &str, validity: Duration, network: &dyn Network) -> Result<Token, Error> {
        self.token_named(vec![JOIN_NAME.to_owned()], cluster, validity, network)
    }

    /// Creates a join token for a node that also receives the authority's key.
    pub fn token_for_holder(&self, cluster: &str, validity: Duration, network: &dyn Network) -> Result<Token, Error> {
        self.token_named(vec![JOIN_NAME.to_owned(), AUTHORITY_NAME.to_owned()], cluster, validity, network)
    }

    fn token_named(
        &self,
        names: Vec<String>,
        cluster: &str,
        validity: Duration,
        network: &dyn Network,
    ) -> Result<Token, Error> {
        // Certificates have a resolution of one second.
        let expires_s = network.wall_us() / 1_000_000 + validity.min(TOKEN_VALIDITY_MAX).as_secs();
        let key = make_key(network)?;
        let mut params = params("Ringhold join token", names, network)?;
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(expires_s);
        let purposes = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = self.sign("a join token".into(), params, purposes, &key, network)?;
        let issued = Issued { certificate: certificate.pem(), key: key.serialize_pem() };
        identity_under(&self.certificate, &self.folder, &issued, Role::Client, network)
            .map_err(|_| self.foreign(Role::Node))?;
        // `ca.pem` holds several authorities while one replaces another.
        let (authorities, own) =
            (pem_certificates(&self.certificate, &self.folder.join("ca.pem"))?, self.key.der_bytes());
        let has_key = |authority: &&CertificateDer<'_>| authority.windows(own.len()).any(|bytes| bytes == own);
        let authority = authorities.iter().find(has_key).ok_or_else(|| self.foreign(Role::Node))?;
        Ok(Token {
            authority: authority.to_vec(),
            certificate: certificate.der().to_vec(),
            key: key.serialize_der(),
            cluster: cluster.into(),
            expires_s,
        })
    }

    /// Issues a certificate and returns it as an identity without files.
    pub fn identity(&self, role: Role, network: &dyn Network) -> Result<Identity, Error> {
        identity_under(&self.certificate, &self.folder, &self.issue(role, network)?, role, network)
    }

    /// Returns an identity that trusts this authority and has no certificate of its own.
    pub fn anonymous(&self) -> Result<Identity, Error> {
        let files = Files { ca: self.folder.join("ca.pem"), own: None };
        let pair = Pair { authorities: pem_certificates(&self.certificate, &files.ca)?, own: None };
        Ok(Identity::fixed(files, pair))
    }

    fn create(&self, folder: &Path, network: &dyn Network) -> Result<(), Error> {
        let issue = |role| Ok((role, self.issue(role, network)?));
        let pairs = Role::ALL.into_iter().map(issue).collect::<Result<Vec<_>, Error>>()?;
        write_folder(folder, &self.certificate, Some(&self.key_pem()), &pairs, network)
    }
}

/// Builds an identity from an issued certificate, and checks it against the authority. Errors name `folder` as the location of
/// its files.
pub fn identity_under(
    authority: &str,
    folder: &Path,
    issued: &Issued,
    role: Role,
    network: &dyn Network,
) -> Result<Identity, Error> {
    let files = Files::of(role, folder);
    let (certificate, key) = files.own.as_ref().expect("each role has files");
    let key = PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).map_err(|e| Error::Pem {
        what: "private key",
        path: key.clone(),
        detail: e.to_string(),
    })?;
    let own = Some((pem_certificates(&issued.certificate, certificate)?, key));
    let pair = Pair { authorities: pem_certificates(authority, &files.ca)?, own };
    pair.check(&files, role, network)?;
    Ok(Identity::fixed(files, pair))
}

/// Creates a directory with an authority's certificate, these pairs, and the authority's key if given. Writes a draft beside the
/// folder and renames it, so that the directory is complete or absent.
pub fn write_folder(
    folder: &Path,
    authority: &str,
    authority_key: Option<&str>,
    pairs: &[(Role, Issued)],
    network: &dyn Network,
) -> Result<(), Error> {
    let draft = draft_of(folder, network);
    let fill = || {
        make_folder(&draft)?;
        if let Some(key) = authority_key {
            write_file(&draft.join("ca.key"), "the authority's key", key, KEY_MODE)?;
        }
        write_file(&draft.join("ca.pem"), "the authority's certificate", authority, CERTIFICATE_MODE)?;
        pairs.iter().try_for_each(|(role, issued)| issued.write(&draft, *role))
    };
    let result = fill().and_then(|()| {
        fs::rename(&draft, folder).map_err(|source| Error::Write {
            what: "the certificates' folder",
            path: folder.into(),
            source,
        })
    });
    if result.is_err() {
        // Remove the incomplete draft.
        let _ = fs::remove_dir_all(&draft);
    }
    result
}

/// Returns why the files of a role cannot be used, if they or `ca.pem` are damaged or missing.
fn damage_of(folder: &Path, role: Role, network: &dyn Network) -> Option<Error> {
    Identity::load(Files::of(role, folder), role, network).err().filter(Error::is_damage)
}

/// Writes `ca.pem` again, if `ca.key` has signed one of the certificates in the directory. Peers know an authority by its key and
/// its name, which follows from the key.
fn restore_authority(folder: &Path, network: &dyn Network) -> Option<()> {
    let read = |name: String| fs::read_to_string(folder.join(name)).ok();
    let key = KeyPair::from_pem_and_sign_algo(&read("ca.key".into())?, &PKCS_ED25519).ok()?;
    let authority = authority_params(&key, network).ok()?.self_signed(&key).ok()?.pem();
    Role::ALL.into_iter().find_map(|role| {
        let issued = Issued { certificate: read(format!("{role}.pem"))?, key: read(format!("{role}.key"))? };
        identity_under(&authority, folder, &issued, role, network).ok()
    })?;
    let path = folder.join("ca.pem");
    let draft = draft_of(&path, network);
    write_file_of(owner_of(&path), &draft, "the authority's certificate", &authority, CERTIFICATE_MODE).ok()?;
    fs::rename(draft, path).ok()
}

/// Returns whether both files of a role have content. A full disk may have left them empty.
fn holds_pair(folder: &Path, role: Role) -> bool {
    let certificate = folder.join(format!("{role}.pem"));
    let has_certificate = fs::read_to_string(&certificate)
        .is_ok_and(|pem| pem_certificates(&pem, &certificate).is_ok_and(|all| !all.is_empty()));
    has_certificate && fs::metadata(folder.join(format!("{role}.key"))).is_ok_and(|key| key.len() > 0)
}

/// Replaces the certificate and key of a role in a directory that is in use, and keeps the owner of the files. Both files are synced
/// before the first is renamed. A reader that sees only one of the renames notices that the files do not match, and keeps the
/// pair that it has.
pub fn replace_pair(folder: &Path, role: Role, issued: &Issued, network: &dyn Network) -> Result<(), Error> {
    let (key, certificate) = (folder.join(format!("{role}.key")), folder.join(format!("{role}.pem")));
    let (key_draft, certificate_draft) = (draft_of(&key, network), draft_of(&certificate, network));
    let rename = |draft: &Path, path: &Path, what: &'static str| {
        fs::rename(draft, path).map_err(|source| Error::Write { what, path: path.into(), source })
    };
    let replace = || {
        write_file_of(owner_of(&key), &key_draft, "key", &issued.key, KEY_MODE)?;
        let owner = owner_of(&certificate);
        write_file_of(owner, &certificate_draft, "certificate", &issued.certificate, CERTIFICATE_MODE)?;
        rename(&key_draft, &key, "key")?;
        rename(&certificate_draft, &certificate, "certificate")
    };
    let result = replace();
    if result.is_err() {
        // Remove the incomplete draft.
        let _ = fs::remove_file(&key_draft);
        let _ = fs::remove_file(&certificate_draft);
    }
    result
}

/// Stores the authority's key, as another node has handed it over, beside the authority's certificate. An existing one stays.
///
/// # Errors
/// It is the key of another authority, or cannot be written.
pub fn keep_key(identity: &Identity, key: &str, network: &dyn Network) -> Result<(), Error> {
    let ca = &identity.files.ca;
    let path = ca.with_extension("key");
    if path.exists() {
        return Ok(());
    }
    let read = |source| Error::Read { what: "the authority's certificate", path: ca.clone(), source };
    let certificate = fs::read_to_string(ca).map_err(read)?;
    // Verifies that the two belong together.
    Authority::handed(certificate, key)?.issue(Role::Client, network)?;
    let draft = draft_of(&path, network);
    let written = write_file_of(owner_of(&path), &draft, "the authority's key", key, KEY_MODE).and_then(|()| {
        fs::rename(&draft, &path).map_err(|source| Error::Write {
            what: "the authority's key",
            path: path.clone(),
            source,
        })
    });
    if written.is_err() {
        let _ = fs::remove_file(&draft);
    }
    written
}

/// User id and group id.
type Owner = (u32, u32);

/// Returns the owner of a file, or of its directory if the file does not exist.
fn owner_of(path: &Path) -> Option<Owner> {
    let found = fs::metadata(path).or_else(|_| fs::metadata(path.parent().unwrap_or(path)));
    found.ok().map(|found| (found.uid(), found.gid()))
}

/// Returns an unused name for a draft in the same directory.
fn draft_of(path: &Path, network: &dyn Network) -> PathBuf {
    let mut suffix = [0; 4];
    network.random(&mut suffix);
    let name = path.file_name().map_or_else(|| "tls".into(), |n| n.to_string_lossy().into_owned());
    path.with_file_name(format!(".{name}-{:08x}", u32::from_le_bytes(suffix)))
}

/// The public half of an Ed25519 key.
struct PublicKey([u8; 32]);

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

impl Issued {
    /// Writes `ROLE.pem` and `ROLE.key` into a directory.
    pub fn write(&self, folder: &Path, role: Role) -> Result<(), Error> {
        write_file(&folder.join(format!("{role}.key")), "key", &self.key, KEY_MODE)?;
        write_file(&folder.join(format!("{role}.pem")), "certificate", &self.certificate, CERTIFICATE_MODE)
    }
}

/// Later than the expiry of any certificate issued here.
const YEAR_2100_S: u64 = 4_102_444_800;

const KEY_MODE: u32 = 0o600;
const CERTIFICATE_MODE: u32 = 0o644;
const FOLDER_MODE: u32 = 0o700;

fn make_folder(folder: &Path) -> Result<(), Error> {
    let failed = |source| Error::Write { what: "the certificates' folder", path: folder.into(), source };
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true);
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, FOLDER_MODE);
    builder.create(folder).map_err(failed)
}

fn write_file(path: &Path, what: &'static str, text: &str, mode: u32) -> Result<(), Error> {
    write_file_of(None, path, what, text, mode)
}

fn write_file_of(owner: Option<Owner>, path: &Path, what: &'static str, text: &str, mode: u32) -> Result<(), Error> {
    let failed = |source| Error::Write { what, path: path.into(), source };
    let mut options = fs::OpenOptions::new();
    options.write(true).create(true).truncate(true);
    // The file is created with its mode, so that a key is never readable by others.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    let mut file = options.open(path).map_err(failed)?;
    if let Some((user, group)) = owner {
        // Only root may change the owner. Files that other users write stay theirs.
        let _ = fchown(&file, Some(user), Some(group));
    }
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(failed)
}

pub fn pem_certificates(pem: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.map_err(|e| Error::Pem { what: "certificate", path: path.into(), detail: e.to_string() })
}

/// The bytes before an Ed25519 key in PKCS#8 v1 (RFC 8410 §7).
pub(super) const KEY_PREFIX: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// Creates an Ed25519 key from 32 random bytes of the network, so that simulated runs are repeatable.
pub fn make_key(network: &dyn Network) -> Result<KeyPair, Error> {
    let mut der = KEY_PREFIX.to_vec();
    der.resize(KEY_PREFIX.len() + 32, 0);
    network.random(&mut der[KEY_PREFIX.len()..]);
    KeyPair::from_pkcs8_der_and_sign_algo(&PrivatePkcs8KeyDer::from(der), &PKCS_ED25519)
        .map_err(|e| Error::Make { what: "a key".into(), detail: e.to_string() })
}

fn params(name: &str, names: Vec<String>, network: &dyn Network) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(names)
        .map_err(|e| Error::Make { what: "a certificate".into(), detail: e.to_string() })?;
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    params.distinguished_name = distinguished;
    let mut serial = [0; 16];
    network.random(&mut serial);
    // Positive, as RFC 5280 §4.1.2.2 requires.
    serial[0] = serial[0] & 0x7f | 1;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    let year = year_of(network.wall_us());
    // Valid from the previous year on, so that a clock that is behind does no harm.
    params.not_before = date_time_ymd(year - 1, 1, 1);
    params.not_after = date_time_ymd(year + VALIDITY_YEARS, 12, 31);
    Ok(params)
}

/// Derives the authority's parameters from its key (and the date), so that the key alone is enough to issue certificates.
fn authority_params(key: &KeyPair, network: &dyn Network) -> Result<CertificateParams, Error> {
    let digest = ring::digest::digest(&ring::digest::SHA256, key.der_bytes());
    let print = hex::encode(&digest.as_ref()[..8]);
    let mut params = params(&format!("Ringhold authority {print}"), vec![], network)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn year_of(wall_us: u64) -> i32 {
    const YEAR_US: u64 = 31_556_952 * 1_000_000;
    1970 + (wall_us / YEAR_US) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_end_after_their_years() {
        assert_eq!(year_of(0), 1970);
        assert_eq!(year_of(1_767_300_000 * 1_000_000), 2026);
    }
}
