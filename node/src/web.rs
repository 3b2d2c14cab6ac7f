//! The HTTP client for requests to other systems: buckets and webhooks. It uses no proxy, and follows no redirect.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Client;
use reqwest::redirect::Policy;
use ringhold_wire::backoff::Backoff;
use ringhold_wire::network::{Network, RealNetwork};
use rustls::RootCertStore;

pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates a client that trusts these authorities. Use it on one runtime only.
pub fn client(roots: RootCertStore) -> Result<Client, String> {
    let provider = Arc::new(ringhold_wire::network::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let tls = tls.map_err(|error| error.to_string())?.with_root_certificates(roots).with_no_client_auth();
    let builder = Client::builder().no_proxy().redirect(Policy::none()).connect_timeout(CONNECT_TIMEOUT);
    builder.tls_backend_preconfigured(tls).build().map_err(|error| cause(&error))
}

/// Describes the innermost error, because the outer ones name layers of the client, and the URL.
pub fn cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}

/// Describes a failed request. `variable` is the one that names the trusted authorities.
pub fn explain(error: reqwest::Error, variable: &str) -> String {
    let error = error.without_url();
    let cause = cause(&error);
    let remedy = format!("The server's certificate must be issued by a separate authority, which {variable} can name");
    if is_about_certificate(&error) { format!("{cause}. {remedy}") } else { cause }
}

fn is_about_certificate(error: &(dyn Error + 'static)) -> bool {
    if let Some(rustls::Error::InvalidCertificate(_)) = error.downcast_ref() {
        return true;
    }
    // The source of an `io::Error` skips the error that it wraps.
    match error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        Some(wrapped) => is_about_certificate(wrapped),
        None => error.source().is_some_and(is_about_certificate),
    }
}

/// Returns a randomised pause before the next attempt.
pub fn pause(backoff: Backoff, failures_before: u32) -> Duration {
    let mut chance = [0];
    RealNetwork.random(&mut chance);
    backoff.after(failures_before, f64::from(chance[0]) / 255.0)
}
