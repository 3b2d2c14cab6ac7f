//! Reads the standard `AWS_*` variables. They are the only source of settings: no profile is read, and the instance's metadata
//! service is asked only if a variable says so.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use reqwest::Url;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

const REGION: &str = "us-east-1";
const ATTEMPTS: u32 = 6;

/// The sources of credentials, in the order of their precedence. Each needs all of its variables.
const SOURCES: [&[(&str, Key)]; 4] = [
    &[("AWS_ACCESS_KEY_ID", Key::AccessKeyId), ("AWS_SECRET_ACCESS_KEY", Key::SecretAccessKey)],
    &[("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile), ("AWS_ROLE_ARN", Key::RoleArn)],
    &[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Key::ContainerCredentialsRelativeUri)],
    &[
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Key::ContainerCredentialsFullUri),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Key::ContainerAuthorizationTokenFile),
    ],
];
const OPTIONAL: [(&str, Key); 4] = [
    ("AWS_SESSION_TOKEN", Key::Token),
    ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", Key::StsEndpoint),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", Key::MetadataEndpoint),
];

/// How to reach a bucket.
pub struct Settings {
    pub name: String,
    /// The scheme, host and port of the server.
    pub endpoint: String,
    pub builder: AmazonS3Builder,
    /// The names of the variables that determine the credentials.
    pub credential_variables: String,
    /// How often a request is sent at most.
    pub attempts: u32,
    /// A PEM file with the certificate authorities to trust in place of the machine's.
    ca_bundle: Option<String>,
}

impl Settings {
    /// Reads the settings with `variable`. An empty variable counts as unset.
    pub fn read(bucket: &str, variable: &dyn Fn(&str) -> Option<String>) -> Result<Settings, String> {
        let get = |name: &str| variable(name).map(|value| value.trim().to_string()).filter(|value| !value.is_empty());
        let source = credential_source(&get)?;
        let attempts = match get("AWS_MAX_ATTEMPTS") {
            Some(text) => text.parse().ok().filter(|attempts| *attempts > 0),
            None => Some(ATTEMPTS),
        };
        let attempts = attempts.ok_or("AWS_MAX_ATTEMPTS must be a whole number, 1 or more")?;
        let region = get("AWS_REGION").or_else(|| get("AWS_DEFAULT_REGION")).unwrap_or_else(|| REGION.into());
        if !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
            return Err(format!("AWS_REGION must be the name of a region, such as {REGION}"));
        }
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        // The wildcard certificate of AWS covers only one label.
        let is_label = bucket.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
        let url = match get("AWS_ENDPOINT_URL_S3").or_else(|| get("AWS_ENDPOINT_URL")) {
            Some(server) => format!("{}/{bucket}", server.trim_end_matches('/')),
            None if is_label => format!("https://{bucket}.s3.{region}.{domain}"),
            None => format!("https://s3.{region}.{domain}/{bucket}"),
        };
        let is_plain = |url: &Url| url.query().is_none() && url.fragment().is_none();
        let url = Url::parse(&url).ok().filter(|url| matches!(url.scheme(), "http" | "https") && is_plain(url));
        let url = url.ok_or("AWS_ENDPOINT_URL must be an http:// or https:// URL, such as https://s3.example:9000")?;
        let endpoint = url.origin().ascii_serialization();
        // In this style, the endpoint is used as it is.
        let mut builder = AmazonS3Builder::new()
            .with_virtual_hosted_style_request(true)
            .with_endpoint(endpoint.clone() + url.path().trim_end_matches('/'))
            .with_config(Key::StsEndpoint, format!("https://sts.{region}.{domain}"))
            .with_bucket_name(bucket)
            .with_region(region);
        let mut names = Vec::new();
        for (name, key) in source.iter().chain(&OPTIONAL) {
            let Some(value) = get(name) else { continue };
            if value.contains(char::is_control) {
                return Err(format!("{name} must be one line, without control characters"));
            }
            // The whole file becomes the value of a header.
            if *key == Key::ContainerAuthorizationTokenFile
                && std::fs::read(&value).is_ok_and(|token| token.contains(&b'\n'))
            {
                return Err(format!("the file that {name} names must not contain a line break, even at its end"));
            }
            builder = builder.with_config(*key, value);
            names.push(*name);
        }
        if source.is_empty() {
            names.push("the role of this EC2 instance");
        }
        let credential_variables = names.join(", ");
        Ok(Settings {
            name: bucket.into(),
            endpoint,
            builder,
            credential_variables,
            attempts,
            ca_bundle: get("AWS_CA_BUNDLE"),
        })
    }

    pub fn roots(&self) -> Result<rustls::RootCertStore, String> {
        let mut roots = rustls::RootCertStore::empty();
        let is_https = |key| self.builder.get_config_value(&key).is_some_and(|url| url.starts_with("https:"));
        let has_role = self.builder.get_config_value(&Key::RoleArn).is_some();
        if is_https(Key::Endpoint)
            || is_https(Key::ContainerCredentialsFullUri)
            || (has_role && is_https(Key::StsEndpoint))
        {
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

/// Selects the first source that has a variable. It must be complete, or else the builder would ask the instance's metadata service.
/// That service is the source without variables.
fn credential_source(get: &dyn Fn(&str) -> Option<String>) -> Result<&'static [(&'static str, Key)], String> {
    let Some(source) = SOURCES.into_iter().find(|source| source.iter().any(|(name, _)| get(name).is_some())) else {
        if get("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("false")) {
            return Ok(&[]);
        }
        return Err("there are no credentials. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_EC2_METADATA_DISABLED=false \
                    for the role of an EC2 instance; profiles are not read"
            .into());
    };
    match source.iter().find(|(name, _)| get(name).is_none()) {
        Some((name, _)) => Err(format!("there are no credentials, because {name} is not set")),
        None => Ok(source),
    }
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
        let url = |bucket: &str, more: &[(&str, &str)]| {
            read(bucket, more).unwrap().builder.get_config_value(&Key::Endpoint).unwrap()
        };
        assert_eq!(url("b", &[("AWS_REGION", "")]), "https://b.s3.us-east-1.amazonaws.com");
        assert_eq!(url("a.b", &[("AWS_DEFAULT_REGION", "x")]), "https://s3.x.amazonaws.com/a.b");
        assert_eq!(url("b", &[("AWS_DEFAULT_REGION", "x"), ("AWS_REGION", "y")]), "https://b.s3.y.amazonaws.com");
        let endpoints = [("AWS_ENDPOINT_URL", "http://all"), ("AWS_ENDPOINT_URL_S3", "http://me:secret@s3:9000")];
        assert_eq!(url("b", &endpoints[..1]), "http://all/b");
        assert_eq!(url("b", &endpoints), "http://s3:9000/b");
        assert_eq!(read("b", &endpoints).unwrap().endpoint, "http://s3:9000");
        assert_eq!(
            read("b", &[("AWS_SESSION_TOKEN", "t")]).unwrap().builder.get_config_value(&Key::Token).unwrap(),
            "t"
        );
    }

    #[test]
    fn an_incomplete_source_of_credentials_never_falls_back_to_the_instance() {
        let with = |names: &[&str]| credential_source(&|name| names.contains(&name).then(|| "false".into()));
        assert!(with(&[]).is_err() && with(&["AWS_EC2_METADATA_DISABLED"]).is_ok());
        for (name, _) in SOURCES.into_iter().filter(|source| source.len() > 1).flatten() {
            assert!(with(&[name, "AWS_EC2_METADATA_DISABLED"]).is_err_and(|why| why.ends_with("is not set")), "{name}");
        }
    }

    #[test]
    fn a_wrong_variable_is_named() {
        let wrong = [
            ("AWS_SECRET_ACCESS_KEY", ""),
            ("AWS_REGION", "x.example/"),
            ("AWS_ENDPOINT_URL", "localhost:9000"),
            ("AWS_ENDPOINT_URL", "http://localhost/#x"),
            ("AWS_SESSION_TOKEN", "a\nb"),
            ("AWS_MAX_ATTEMPTS", "0"),
        ];
        for (name, value) in wrong {
            assert!(read("b", &[(name, value)]).is_err_and(|why| why.contains(name)), "{name}");
        }
    }
}
