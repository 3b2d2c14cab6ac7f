//! `/console/program` and `/console/program/REVISION`: the revisions of the cluster's source file, and the text of one.

use std::sync::Arc;

use ringhold_client::client::Code;
use ringhold_client::client::admin::nodes::Nodes;
use ringhold_client::client::admin::program::{program_json, source_json};
use ringhold_wire::wire::python;
use serde_json::json;

use super::{Answer, Error};

pub async fn revisions(nodes: &Arc<Nodes>) -> Answer {
    Ok(program_json(&nodes.any(|admin| async move { admin.program().await }).await?))
}

pub async fn source(nodes: &Arc<Nodes>, revision: &str) -> Answer {
    let invalid = |_| Error::coded(Code::InvalidArgument, "invalid revision: write its number");
    let revision = revision.parse().map_err(invalid)?;
    let source = nodes.any(move |admin| async move { admin.program_source(Some(revision)).await }).await?;
    let files = python::files(&source.revision.file, &source.text);
    let mut value = source_json(&source);
    value["python"] = json!((!files.is_empty()).then_some(files));
    value["excerpts"] = json!(python::excerpts(&source.text));
    Ok(value)
}
