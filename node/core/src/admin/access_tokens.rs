//! Copies the access tokens that this node issues from its audit log to the agreed state, where they outlast the node.
//!
//! A token can also be issued without a quorum. Its record then follows as soon as possible.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use ringhold_cluster::state::Command;
use ringhold_wire::network::joined;
use ringhold_wire::tls::AccessToken;
use ringhold_wire::wire::admin::TokenRecord;
use serde_json::Value;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use super::audit;
use super::cluster::ClusterAdmin;
use crate::membership::Cluster;

/// How long a new token is withheld from its requester while it has no record.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const RECORDS_PER_COMMAND: usize = 256;
/// Certificates of other authorities may have longer subjects than Ringhold's.
const REQUESTER_CHARS_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct TokenRecorder {
    /// Each sender is dropped once its token is recorded.
    waiting: Mutex<Vec<(TokenRecord, oneshot::Sender<()>)>>,
    added: Notify,
}

impl TokenRecorder {
    /// Queues a record, and waits briefly until the cluster has it.
    pub(super) async fn record(&self, token: TokenRecord) {
        let (recorded, is_recorded) = oneshot::channel();
        self.waiting.lock().push((token, recorded));
        self.added.notify_one();
        let _ = timeout(RECORD_TIMEOUT, is_recorded).await;
    }

    /// Records the tokens of the node's earlier runs, and then the queued ones. Never returns.
    pub async fn run(self: Arc<Self>, cluster: Arc<Cluster>, data_dir: Option<PathBuf>) {
        if let Some(data_dir) = data_dir {
            propose(&cluster, &unrecorded(&cluster, data_dir).await).await;
        }
        loop {
            self.added.notified().await;
            let waiting = std::mem::take(&mut *self.waiting.lock());
            let (tokens, _recorded): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
            propose(&cluster, &tokens).await;
        }
    }
}

/// Returns the access token that a line of the audit log has issued, if any.
pub(crate) fn token_in(line: &Value) -> Option<TokenRecord> {
    let request = &line["what"]["Cluster"]["Certificate"];
    Some(TokenRecord {
        serial: line["issued"].as_str()?.into(),
        name: request["name"].as_str()?.strip_suffix(AccessToken::SUBJECT_SUFFIX)?.into(),
        grant: serde_json::from_value(request["grant"].clone()).ok()?,
        issued: line["time"].as_str()?.into(),
        by: line["subject"].as_str()?.chars().take(REQUESTER_CHARS_MAX).collect(),
        expires_s: line["expires_s"].as_u64()?,
    })
}

/// Returns the unexpired tokens of the audit log that have no record.
async fn unrecorded(cluster: &Cluster, data_dir: PathBuf) -> Vec<TokenRecord> {
    let (state, now_s) = (cluster.state(), u64::from(cluster.now_s()));
    let read = move || {
        let lines = audit::last_lines(&data_dir, true, usize::MAX).unwrap_or_else(|why| {
            tracing::warn!("cannot read the list of issued tokens: {why}. The cluster may have no record of some");
            Vec::new()
        });
        let recorded: BTreeSet<String> = state.access_tokens().map(|token| token.serial).collect();
        let tokens = lines.iter().filter_map(|line| token_in(&serde_json::from_str(line).ok()?));
        tokens.filter(|token| token.expires_s >= now_s && !recorded.contains(&token.serial)).collect()
    };
    joined(tokio::task::spawn_blocking(read)).await
}

/// Retries until the cluster has the records.
async fn propose(cluster: &Cluster, tokens: &[TokenRecord]) {
    for some in tokens.chunks(RECORDS_PER_COMMAND) {
        let command = || Command::RecordTokens { records: some.to_vec(), now_s: cluster.now_s().into() };
        while ClusterAdmin(cluster).change(command()).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
    }
}
