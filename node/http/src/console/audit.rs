//! `/console/events` and `/console/issued`: the audit logs of all nodes, and the certificates and tokens in them.

use std::sync::Arc;

use ringhold_client::client::admin::nodes::Nodes;
use serde_json::{Value, json};

use super::{Answer, silent_json};

const EVENTS_SHOWN: u32 = 100;

/// Merges the last lines of the nodes' audit logs, the newest first.
pub async fn events(nodes: &Arc<Nodes>) -> Answer {
    let logs = nodes.each(|admin| async move { admin.audit_log(EVENTS_SHOWN).await }).await.at_least_one()?;
    let mut all: Vec<_> =
        logs.answered.iter().flat_map(|(node, lines)| lines.iter().map(move |line| (node, line))).collect();
    all.sort_by(|(_, a), (_, b)| b["time"].as_str().cmp(&a["time"].as_str()));
    let events = all.into_iter().take(EVENTS_SHOWN as usize).map(|(node, line)| json!({"node": node, "line": line}));
    Ok(json!({"events": events.collect::<Value>(), "silent": silent_json(&logs)}))
}

pub async fn issued(nodes: &Arc<Nodes>) -> Answer {
    let (issued, answers) = nodes.issued_certificates().await?;
    Ok(json!({"issued": issued, "silent": silent_json(&answers)}))
}
