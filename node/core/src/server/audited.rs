//! Describes the requests that are too large for the audit log: imports, deletions and deploys.

use ringhold_actor::id::Key;
use ringhold_cluster::state::sha256_of;
use ringhold_wire::wire::program::{Deploy, DeploySource};
use ringhold_wire::wire::python;
use ringhold_wire::wire::{EditRequest, EditResponse, EditStep, Existing};
use serde_json::{Value, json};

use crate::admin::audit::Change;
use crate::messaging::catalog::Catalog;

/// How much of a filter or a source the log keeps: all of a valid filter.
const TEXT_CHARS_MAX: usize = 4 << 10;

/// Describes a request whose type id is that of the tenant's actors.
pub(super) fn describe(request: &EditRequest, catalog: &Catalog) -> Value {
    let (type_name, tenant) = catalog.names_of(request.type_id).unzip();
    let short = |text: &String| text.chars().take(TEXT_CHARS_MAX).collect::<String>();
    match &request.step {
        EditStep::Delete { filter } => {
            json!({"DeleteActors": {"type": type_name, "tenant": tenant, "where": filter.as_ref().map(short)}})
        }
        EditStep::Import { existing, source, .. } => {
            let (source, replace) = (short(source), *existing == Existing::Replace);
            json!({"ImportActors": {"type": type_name, "tenant": tenant, "source": source, "replace": replace}})
        }
        EditStep::Check | EditStep::Stage { .. } => json!({"PrepareImport": {"type": type_name, "tenant": tenant}}),
    }
}

/// Describes a deploy by the hash of its text.
pub(super) fn describe_deploy(Deploy { source, edits, is_check, .. }: &Deploy) -> Value {
    let short = |text: &str| text.chars().take(TEXT_CHARS_MAX).collect::<String>();
    let (name, mut what) = match source {
        DeploySource::File { file, text } => {
            ("Deploy", json!({"file": short(&python::shown_name(file, text)), "sha256": sha256_of(text)}))
        }
        DeploySource::Rollback(revision) => ("Rollback", json!({"to": revision})),
    };
    what["check"] = (*is_check).into();
    what["drop"] = edits.drops.iter().map(|path| short(path)).collect();
    what["rename"] = edits.renames.iter().map(|(path, to)| short(&format!("{path}={to}"))).collect();
    json!({name: what})
}

/// Adds the changed actors to a line. Returns why the edit is incomplete, if it is.
pub(super) fn outcome(change: &mut Change, response: &EditResponse) -> Result<(), String> {
    match response {
        EditResponse::Ended(outcome) => {
            change.add("actors", json!(outcome.edited));
            change.add("keys", outcome.keys.iter().map(|key| Key::from(*key).to_string()).collect());
            outcome.failure.as_ref().map_or(Ok(()), |why| Err(why.to_string()))
        }
        EditResponse::NotStaged(why) => Err(why.clone()),
        EditResponse::OtherLayout { .. } => Err("the client knows another layout of the type".into()),
        EditResponse::Checked { .. } | EditResponse::Staged => Ok(()),
    }
}
