//! The HTTP client for requests to other systems: buckets and webhooks. It uses no proxy, and follows no redirect.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use ringhold_wire::backoff::Backoff;
use ringhold_wire::network::{Network, RealNetwork};
use rustls::RootCertStore;

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Use it on one runtime only.
pub type Client = hyper_util::client::legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// Creates a client that trusts these authorities.
pub fn client(roots: RootCertStore) -> Result<Client, String> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|error| error.to_string())?.with_root_certificates(roots).with_no_client_auth();
    let tls = HttpsConnectorBuilder::new().with_tls_config(config).https_or_http().enable_http1();
    Ok(hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build(tls.wrap_connector(tcp)))
}

/// Describes the innermost error, because the outer ones only name layers of hyper.
pub fn cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

/// Returns a randomised pause before the next attempt.
pub fn pause(backoff: Backoff, failures_before: u32) -> Duration {
    let mut chance = [0];
    RealNetwork.random(&mut chance);
    backoff.after(failures_before, f64::from(chance[0]) / 255.0)
}
