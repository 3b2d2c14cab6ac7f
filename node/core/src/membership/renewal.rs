//! Renews the node's certificate before it expires, and reports if it has expired.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use ringhold_wire::tls::{Issued as Pair, Role, SigningRequest, utc};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::Cluster;
use super::issue::{Issue, Issued};

/// The interval between checks of whether the certificate is due for renewal.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A certificate is renewed at most this long before it expires.
const BEFORE_MAX_S: u64 = 31 * 86_400;
/// The maximum delay before a failed renewal is retried.
const PAUSE_MAX_S: u64 = 3_600;

/// Returns whether a certificate is due for renewal: half of its lifetime has passed, and it expires within
/// [`BEFORE_MAX_S`].
fn is_due(issued_s: u64, expires_s: u64, now_s: u64) -> bool {
    now_s + BEFORE_MAX_S.min(expires_s.saturating_sub(issued_s) / 2) >= expires_s
}

/// Returns the retry delay for a certificate that expires in `left_s` seconds.
fn pause_s(left_s: u64) -> u64 {
    (left_s / 20).clamp(1, PAUSE_MAX_S)
}

/// Returns a file's modification time. It stands in for the issue time, which the certificate does not contain.
fn written_s(file: &Path) -> Option<u64> {
    let written = fs::metadata(file).and_then(|about| about.modified()).ok()?;
    Some(written.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

impl Cluster {
    /// Renews the certificate in the data directory whenever it is due, for as long as the node runs. The server then
    /// reloads the certificate.
    pub(crate) async fn renew_certificate(self: Arc<Cluster>) {
        let identity = &self.options.identity;
        let Some((certificate, _)) = identity.files.own.clone() else { return };
        let (mut again_s, mut said) = (0, String::new());
        loop {
            sleep(POLL_INTERVAL).await;
            let now_s = u64::from(self.now_s());
            let Some(expires_s) = identity.expires_s().filter(|_| now_s >= again_s) else { continue };
            // Use a blocking thread, so that an unresponsive disk does not block other tasks.
            let file = certificate.clone();
            let issued_s = spawn_blocking(move || written_s(&file)).await.ok().flatten().unwrap_or(0);
            if !is_due(issued_s, expires_s, now_s) {
                continue;
            }
            match self.renewed(expires_s.saturating_sub(issued_s)).await {
                Ok(()) => {
                    tracing::info!(
                        "the node has renewed its certificate, which would have expired at {}",
                        utc(expires_s)
                    );
                    // Give the server time to reload the certificate before the next check.
                    (again_s, said) = (now_s + 2, String::new());
                }
                Err(why) => {
                    again_s = now_s + pause_s(expires_s.saturating_sub(now_s));
                    if said != why {
                        tracing::warn!(
                            "the node cannot renew its certificate, which expires at {}: {why}",
                            utc(expires_s)
                        );
                        said = why;
                    }
                }
            }
        }
    }

    /// Replaces the node's certificate with one that is valid for `valid_s` seconds.
    async fn renewed(&self, valid_s: u64) -> Result<(), String> {
        let network = self.options.network.clone();
        let (mut request, key) = SigningRequest::of_role(Role::Node, &*network).map_err(|why| why.to_string())?;
        request.valid_s = Some(valid_s.max(1));
        let Issued::Certificates(mut signed) =
            self.issue(Issue::Certificates(vec![request])).await.map_err(|failed| failed.text)?
        else {
            return Err("unexpected response from the node that has the authority's key".into());
        };
        let certificate = signed.pop().ok_or("no certificate was issued")?;
        let identity = self.options.identity.clone();
        let replaced = spawn_blocking(move || identity.replace(&Pair { certificate, key }, &*network)).await;
        replaced.map_err(|why| why.to_string())?.map_err(|why| why.to_string())
    }

    /// Returns an explanation and a remedy if the node's certificate has expired.
    pub fn certificate_expired(&self) -> Option<String> {
        let expired_s = self.options.identity.expires_s().filter(|expires_s| *expires_s < self.now_s().into())?;
        Some(format!(
            "the node's certificate has expired at {}: clients and other nodes refuse new connections to it. On its machine, `ringhold \
             cluster certificate --role node --address ANOTHER-NODE` renews it",
            utc(expired_s)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_when_half_of_its_time_is_over_or_a_month_is_left() {
        const DAY_S: u64 = 86_400;
        let due_s = |issued_s: u64, valid_s: u64| {
            (issued_s..).find(|now_s| is_due(issued_s, issued_s + valid_s, *now_s)).unwrap() - issued_s
        };
        assert_eq!((due_s(100, 5), due_s(0, 10 * DAY_S)), (3, 5 * DAY_S));
        assert_eq!(due_s(0, 365 * DAY_S), 334 * DAY_S);
        assert_eq!([0, 5, 600, 31 * DAY_S].map(pause_s), [1, 1, 30, 3_600]);
    }
}
