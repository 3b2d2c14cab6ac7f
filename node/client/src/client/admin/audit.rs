//! Reading the audit logs of nodes, and the certificates and tokens that they record.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringhold_wire::wire::admin::{self, TokenRecord};
use ringhold_wire::wire::{Request, Response};
use serde::Serialize;
use serde_json::Value;

use super::nodes::{Answers, Nodes};
use super::{AccessToken, Admin, Grant};
use crate::client::Error;

/// The most issued certificates that are read from one node.
const ISSUED_MAX: u32 = 10_000;

/// A certificate or an access token that the cluster has issued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct IssuedCertificate {
    /// The serial number, in hexadecimal.
    pub serial: String,
    /// The holder's name.
    pub name: String,
    /// Whether it is an access token for the HTTP gateway.
    pub is_token: bool,
    /// The tenant and the role; `None` for the certificates of a node.
    pub grant: Option<Grant>,
    /// When it was issued, in RFC 3339.
    pub issued: String,
    /// Who has requested it.
    pub by: String,
    /// The expiry in seconds since the Unix epoch, if it is known.
    pub expires_s: Option<u64>,
}

impl Admin {
    /// Returns the last lines of the connected node's audit log, the newest first. Requires the role `operate`.
    pub async fn audit_log(&self, limit: u32) -> Result<Vec<Value>, Error> {
        self.audit_lines(false, limit).await
    }

    /// Lists the certificates and tokens that were requested through the connected node. Requires the role `operate`.
    pub async fn issued_certificates(&self) -> Result<Vec<IssuedCertificate>, Error> {
        Ok(self.audit_lines(true, ISSUED_MAX).await?.iter().flat_map(issued_in).collect())
    }

    /// Lists the tokens that the cluster has recorded, whichever node has issued them. Requires a quorum, and the role `operate`.
    pub async fn access_tokens(&self) -> Result<Vec<IssuedCertificate>, Error> {
        let records = call_cluster!(self, admin::Request::AccessTokens, admin::Response::AccessTokens(all) => all)?;
        let issued = |TokenRecord { serial, name, grant, issued, by, expires_s }| IssuedCertificate {
            serial,
            name,
            is_token: true,
            grant: Some(grant),
            issued,
            by,
            expires_s: Some(expires_s),
        };
        Ok(records.into_iter().map(issued).collect())
    }

    async fn audit_lines(&self, issued_only: bool, limit: u32) -> Result<Vec<Value>, Error> {
        let lines = call!(self, Request::Audit { issued_only, limit }, Response::Audit(lines) => lines)?;
        // A crash may have truncated a line.
        Ok(lines.iter().filter_map(|line| serde_json::from_str(line).ok()).collect())
    }
}

impl Nodes {
    /// Lists the certificates and tokens of all nodes, the newest first. The answers are left with only the silent nodes.
    pub async fn issued_certificates(
        self: &Arc<Self>,
    ) -> Result<(Vec<IssuedCertificate>, Answers<Vec<IssuedCertificate>>), Error> {
        let recorded = self.any(|admin| async move { admin.access_tokens().await }).await;
        self.issued_certificates_with(recorded.unwrap_or_default()).await
    }

    /// Like [`Nodes::issued_certificates`], for a caller that has the result of [`Admin::access_tokens`].
    pub async fn issued_certificates_with(
        self: &Arc<Self>,
        recorded: Vec<IssuedCertificate>,
    ) -> Result<(Vec<IssuedCertificate>, Answers<Vec<IssuedCertificate>>), Error> {
        let mut answers = self.each(|admin| async move { admin.issued_certificates().await }).await.at_least_one()?;
        let (logged, mut serials) = (std::mem::take(&mut answers.answered).into_values().flatten(), BTreeSet::new());
        let mut all: Vec<_> = logged.chain(recorded).filter(|one| serials.insert(one.serial.clone())).collect();
        all.sort_by(|a, b| b.issued.cmp(&a.issued));
        Ok((all, answers))
    }
}

/// Returns the certificates in a line of the audit log: the one that a client has requested, or the three of a node that has joined.
fn issued_in(line: &Value) -> Vec<IssuedCertificate> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let one = |serial: &Value, name: &str, grant: Option<Grant>| IssuedCertificate {
        serial: text(serial),
        name: name.strip_suffix(AccessToken::SUBJECT_SUFFIX).unwrap_or(name).into(),
        is_token: name.ends_with(AccessToken::SUBJECT_SUFFIX),
        grant,
        issued: text(&line["time"]),
        by: text(&line["subject"]),
        expires_s: line["expires_s"].as_u64(),
    };
    let (request, issued) = (&line["what"]["Cluster"]["Certificate"], &line["issued"]);
    if let Some(name) = request["name"].as_str() {
        return vec![one(issued, name, serde_json::from_value(request["grant"].clone()).ok())];
    }
    let roles = ["node", "operator", "client"].into_iter().filter(|role| issued[*role].is_string());
    roles.map(|role| one(&issued[role], &format!("Ringhold {role} at {}", text(&line["from"])), None)).collect()
}
