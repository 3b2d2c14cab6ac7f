//! Reads the cluster's program.

use ringhold_wire::time::utc;
use ringhold_wire::wire::program::{Program, Revision, RevisionSource, RevisionType};
use ringhold_wire::wire::{admin, python};
use serde_json::{Value, json};

use super::{Admin, Error};

impl Admin {
    /// Returns the revisions of the cluster's source file, and the nodes that run them.
    #[doc(hidden)]
    pub async fn program(&self) -> Result<Program, Error> {
        call_cluster!(self, admin::Request::Program, admin::Response::Program(program) => program)
    }

    /// Returns a revision with its text. The default is the current revision.
    #[doc(hidden)]
    pub async fn program_source(&self, revision: Option<u32>) -> Result<RevisionSource, Error> {
        call_cluster!(self, admin::Request::ProgramSource(revision), admin::Response::ProgramSource(source) => *source)
    }
}

/// Describes a program for the command line and the console.
pub fn program_json(program: &Program) -> Value {
    let with_nodes = |revision: &Revision| {
        let mut value = revision_json(revision);
        value["nodes"] = nodes_of(program, revision).into();
        value["rollback_to"] = rollback_to(program, revision).into();
        value
    };
    json!({"current": program.current, "deployed": program.is_deployed, "revisions": program.revisions.iter().map(with_nodes).collect::<Value>()})
}

/// Describes a revision, and adds its text.
pub fn source_json(source: &RevisionSource) -> Value {
    let mut value = revision_json(&source.revision);
    value["file"] = python::shown_name(&source.revision.file, &source.text).into();
    value["source"] = source.text.as_str().into();
    value
}

/// Returns the first of the kept revisions whose text a revision has restored.
pub fn rollback_to(program: &Program, revision: &Revision) -> Option<u32> {
    let mut earlier = program.revisions.iter().take_while(|earlier| earlier.number < revision.number);
    // Deploying the file that the nodes run already is no return.
    let is_change = earlier.clone().last().is_some_and(|previous| previous.sha256 != revision.sha256);
    earlier.find(|earlier| is_change && earlier.sha256 == revision.sha256).map(|earlier| earlier.number)
}

/// Returns the names of the nodes that run a revision.
pub fn nodes_of<'a>(program: &'a Program, revision: &Revision) -> Vec<&'a str> {
    program.nodes.iter().filter(|(_, runs)| **runs == revision.number).map(|(name, _)| name.as_str()).collect()
}

fn revision_json(Revision { number, author, at_us, file, sha256, types }: &Revision) -> Value {
    json!({
        "revision": number,
        "author": author,
        "at_us": at_us,
        "time": utc(*at_us),
        "file": file,
        "sha256": sha256,
        "types": types.iter().map(type_json).collect::<Value>(),
    })
}

fn type_json(RevisionType { name, version, layout_hash }: &RevisionType) -> Value {
    json!({"name": name, "version": version, "layout_hash": format!("{layout_hash:016x}")})
}
