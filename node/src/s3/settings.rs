//! Reads the standard `AWS_*` variables. They are the only source of settings: no profile is read, and no metadata service is asked.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rusty_s3::{Credentials, UrlStyle};

const REGION: &str = "us-east-1";
const ATTEMPTS: u32 = 6;

/// How to reach a bucket.
pub struct Settings {
    pub bucket: rusty_s3::Bucket,
    pub credentials: Credentials,
    /// How often a request is sent at most.
    pub attempts: u32,
    /// A PEM file with the certificate authorities to trust in place of the machine's.
    ca_bundle: Option<String>,
}

impl Settings {
    /// Reads the settings with `variable`. An empty variable counts as unset.
    pub fn read(bucket: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Settings, String> {
        let get = |name: &str| variable(name).map(|value| value.trim().to_string()).filter(|value| !value.is_empty());
        let (Some(key), Some(secret)) = (get("AWS_ACCESS_KEY_ID"), get("AWS_SECRET_ACCESS_KEY")) else {
            return Err("there are no credentials. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; profiles and instance roles \
                        are not read"
                .into());
        };
        let credentials = match get("AWS_SESSION_TOKEN") {
            Some(token) => Credentials::new_with_token(key, secret, token),
            None => Credentials::new(key, secret),
        };
        let attempts = match get("AWS_MAX_ATTEMPTS") {
            Some(text) => text.parse().ok().filter(|attempts| *attempts > 0),
            None => Some(ATTEMPTS),
        };
        let attempts = attempts.ok_or("AWS_MAX_ATTEMPTS must be a whole number, 1 or more")?;
        let region = get("AWS_REGION").or_else(|| get("AWS_DEFAULT_REGION")).unwrap_or_else(|| REGION.into());
        if !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
            return Err(format!("AWS_REGION must be the name of a region, such as {REGION}"));
        }
        let (endpoint, style) = match get("AWS_ENDPOINT_URL_S3").or_else(|| get("AWS_ENDPOINT_URL")) {
            Some(endpoint) => (endpoint, UrlStyle::Path),
            None => aws_endpoint(bucket, &region),
        };
        let bucket =
            endpoint.parse().ok().and_then(|url| rusty_s3::Bucket::new(url, style, bucket.to_string(), region).ok());
        let bucket =
            bucket.ok_or("AWS_ENDPOINT_URL must be an http:// or https:// URL, such as https://s3.example:9000")?;
        Ok(Settings { bucket, credentials, attempts, ca_bundle: get("AWS_CA_BUNDLE") })
    }

    /// Returns the scheme, host and port of the server.
    pub fn endpoint(&self) -> String {
        self.bucket.base_url().origin().ascii_serialization()
    }

    pub fn roots(&self) -> Result<rustls::RootCertStore, String> {
        let mut roots = rustls::RootCertStore::empty();
        if self.bucket.base_url().scheme() == "https" {
            let certificates = match &self.ca_bundle {
                Some(path) => CertificateDer::pem_file_iter(path)
                    .and_then(Iterator::collect::<Result<Vec<_>, _>>)
                    .map_err(|error| format!("cannot read AWS_CA_BUNDLE ({path}): {error}"))?,
                None => rustls_native_certs::load_native_certs().certs,
            };
            roots.add_parsable_certificates(certificates);
            if roots.is_empty() {
                return Err("no certificate authority is trusted. Install the package ca-certificates, or name a PEM file with \
                            certificates in AWS_CA_BUNDLE"
                    .into());
            }
        }
        Ok(roots)
    }
}

fn aws_endpoint(bucket: &str, region: &str) -> (String, UrlStyle) {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    // The wildcard certificate of AWS covers only one label.
    let is_label = bucket.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    (format!("https://s3.{region}.{domain}"), if is_label { UrlStyle::VirtualHost } else { UrlStyle::Path })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bucket: &str, more: &[(&str, &str)]) -> Result<Settings, String> {
        let all = [more, &[("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "secret")]].concat();
        Settings::read(bucket, &|name| all.iter().find(|(known, _)| *known == name).map(|(_, value)| value.to_string()))
    }

    #[test]
    fn the_variables_have_their_usual_precedence() {
        let url = |bucket: &str, more: &[(&str, &str)]| read(bucket, more).unwrap().bucket.base_url().to_string();
        assert_eq!(url("b", &[("AWS_REGION", "")]), "https://b.s3.us-east-1.amazonaws.com/");
        assert_eq!(url("a.b", &[("AWS_DEFAULT_REGION", "x")]), "https://s3.x.amazonaws.com/a.b/");
        assert_eq!(url("b", &[("AWS_DEFAULT_REGION", "x"), ("AWS_REGION", "y")]), "https://b.s3.y.amazonaws.com/");
        let endpoints = [("AWS_ENDPOINT_URL", "http://all"), ("AWS_ENDPOINT_URL_S3", "http://me:secret@s3:9000")];
        assert_eq!(url("b", &endpoints[..1]), "http://all/b/");
        assert_eq!(read("b", &endpoints).unwrap().endpoint(), "http://s3:9000");
        assert_eq!(read("b", &[("AWS_SESSION_TOKEN", "t")]).unwrap().credentials.token(), Some("t"));
    }

    #[test]
    fn a_wrong_variable_is_named() {
        let wrong = [
            ("AWS_SECRET_ACCESS_KEY", ""),
            ("AWS_REGION", "x.example/"),
            ("AWS_ENDPOINT_URL", "localhost:9000"),
            ("AWS_MAX_ATTEMPTS", "0"),
        ];
        for (name, value) in wrong {
            assert!(read("b", &[(name, value)]).is_err_and(|why| why.contains(name)), "{name}");
        }
    }
}
