//! The certificate with which the gateway serves TLS. New connections use a renewed one without a restart.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

/// The PEM files of a server's certificate.
#[derive(Clone, Debug)]
pub struct HttpsFiles {
    /// The certificate, followed by its intermediate certificates.
    pub certificate: PathBuf,
    /// The certificate's private key.
    pub key: PathBuf,
}

/// The modification time, length and inode of each file.
type Stamps = [Option<(i64, i64, u64, u64)>; 2];

impl HttpsFiles {
    fn stamps(&self) -> Stamps {
        let stamp = |file: fs::Metadata| (file.mtime(), file.mtime_nsec(), file.len(), file.ino());
        [&self.certificate, &self.key].map(|path| fs::metadata(path).ok().map(stamp))
    }

    fn load(&self) -> Result<TlsAcceptor, String> {
        let read = |path: &Path| fs::read(path).map_err(|why| format!("cannot read {}: {why}", path.display()));
        let (chain, key) = (read(&self.certificate)?, read(&self.key)?);
        let (certificate_file, key_file) = (self.certificate.display(), self.key.display());
        let chain = CertificateDer::pem_slice_iter(&chain).collect::<Result<Vec<_>, _>>().unwrap_or_default();
        if chain.is_empty() {
            return Err(format!("{certificate_file} contains no certificate in PEM form"));
        }
        let key = PrivateKeyDer::from_pem_slice(&key)
            .map_err(|_| format!("{key_file} contains no unencrypted private key in PEM form"))?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(ringhold_wire::network::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider has TLS 1.3")
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(|why| format!("cannot use the key {key_file} with the certificate {certificate_file}: {why}"))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Arc::new(config).into())
    }
}

pub struct Https {
    files: HttpsFiles,
    loaded: Mutex<Loaded>,
}

struct Loaded {
    stamps: Stamps,
    acceptor: TlsAcceptor,
    /// Why newer files are unusable, once that is logged.
    failure: Option<String>,
}

impl Https {
    pub fn load(files: HttpsFiles) -> Result<Https, String> {
        let loaded = Mutex::new(Loaded { stamps: files.stamps(), acceptor: files.load()?, failure: None });
        Ok(Https { files, loaded })
    }

    /// Returns the acceptor for a new connection. While changed files are unusable, the previous certificate stays in use, and each
    /// connection tries them again: correcting their permissions does not change their stamps.
    pub fn acceptor(&self) -> TlsAcceptor {
        let (stamps, mut loaded) = (self.files.stamps(), self.loaded.lock());
        if loaded.stamps != stamps {
            match self.files.load() {
                Ok(acceptor) => *loaded = Loaded { stamps, acceptor, failure: None },
                Err(why) if loaded.failure.as_ref() == Some(&why) => {}
                Err(why) => {
                    tracing::warn!("the previous HTTPS certificate stays in use: {why}");
                    loaded.failure = Some(why);
                }
            }
        }
        loaded.acceptor.clone()
    }
}
