//! Reloads a running server's certificate when its files change, and warns before the certificate expires.

use std::sync::Arc;
use std::time::Duration;

use quinn::Endpoint;
use ringhold_wire::network::Network;
use ringhold_wire::tls::{Identity, utc};
use ringhold_wire::transport;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// How often the files are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long before a certificate expires the daily warnings begin.
const WARN_BEFORE_S: u64 = 30 * DAY_S;
const DAY_S: u64 = 86_400;

/// Reloads the certificate whenever its files change, and warns before it expires. Never returns.
pub(super) async fn follow(endpoint: &Endpoint, network: &Arc<dyn Network>, identity: &Identity) {
    if !identity.is_followed() {
        return std::future::pending().await;
    }
    let (mut version, mut warned_s) = (0, None);
    loop {
        // On a blocking thread: an unresponsive disk must not block anything else.
        let (read, clock) = (identity.clone(), network.clone());
        let found = spawn_blocking(move || read.refresh(&*clock)).await.unwrap_or(version);
        if found != version && install(endpoint, network, identity) {
            version = found;
        }
        warn(identity, network.wall_us() / 1_000_000, &mut warned_s);
        sleep(POLL_INTERVAL).await;
    }
}

/// Makes the endpoint present the current certificate. Returns whether that succeeded.
fn install(endpoint: &Endpoint, network: &Arc<dyn Network>, identity: &Identity) -> bool {
    let renewed = transport::renew(endpoint, network, identity);
    if let Err(why) = &renewed {
        tracing::warn!("the certificates have changed, and the node cannot listen with them: {why}");
    }
    renewed.is_ok()
}

fn warn(identity: &Identity, now_s: u64, warned_s: &mut Option<u64>) {
    let Some(expires_s) = identity.expires_s() else { return };
    if is_warning_due(expires_s, now_s, *warned_s) {
        *warned_s = Some(now_s);
        let certificate = identity.files.own.as_ref().map(|(certificate, _)| certificate.display().to_string());
        tracing::warn!(
            certificate,
            "the node's certificate expires at {}, and no connection can be made with it then: `ringhold cluster \
             certificate --role node` renews it while the node runs. If you use your own authority, renew it there: \
             the node reloads the file",
            utc(expires_s)
        );
    }
}

/// Returns whether a warning is due: once a day, from thirty days before the expiry.
fn is_warning_due(expires_s: u64, now_s: u64, warned_s: Option<u64>) -> bool {
    expires_s < now_s + WARN_BEFORE_S && warned_s.is_none_or(|warned_s| now_s >= warned_s + DAY_S)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_expires_is_told_of_daily_from_thirty_days_before() {
        let expires_s = 100 * DAY_S;
        let (mut warned_s, mut warned_at) = (None, Vec::new());
        for now_s in (0..expires_s).step_by(3_600) {
            if is_warning_due(expires_s, now_s, warned_s) {
                warned_s = Some(now_s);
                warned_at.push(now_s / DAY_S);
            }
        }
        assert_eq!(warned_at, (70..100).collect::<Vec<_>>());
    }
}
