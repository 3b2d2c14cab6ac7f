//! Compiles a source file of actors, and adds its types to those of the binary.
//!
//! | topic | file |
//! |---|---|
//! | the compiler's child process | `checker.rs` |
//! | loading a deployed revision into a running node | `deployed.rs` |

pub mod checker;
pub mod deployed;

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::Path;

use ringhold_actor::registry::{self, Registry, SourceText};
use ringhold_cluster::state::apply_source;
use ringhold_source::{Program, RegisterError};
use ringhold_wire::wire::program::{Revision, RevisionSource, RevisionType};

use crate::client::Code;
use crate::columns::printable;
use crate::exit::{self, Failure};

/// The remedy for a node whose binary cannot run the deployed revision.
pub const LEAVE_DEPLOYED: &str = "To let each node run its own types, run `ringhold cluster settings deploy=off`. If no node \
    runs, first start them with their previous binary and options";

/// The types that were compiled into the binary.
#[derive(Clone)]
pub struct BuiltIn {
    pub registry: Registry,
    /// Whether they are the samples of the shipped binary, which a source file replaces.
    pub are_samples: bool,
}

impl BuiltIn {
    /// Adds the types of a revision of the cluster's program, unless this binary replaces it.
    pub fn with_revision(self, source: Option<RevisionSource>) -> Result<Registry, Failure> {
        let Some(source) = source.filter(|source| self.may_run(&source.revision)) else { return Ok(self.registry) };
        let number = source.revision.number;
        let is_deployed = source.is_deployed;
        compile_revision(source).and_then(|compiled| self.with_compiled_source(compiled)).map_err(|failure| {
            if is_deployed {
                return failure.and(&format!("\nRevision {number} is deployed. {LEAVE_DEPLOYED}"));
            }
            let remedy = format!(
                "Print it with `ringhold program source {number}` and `--local` or `--backup`, correct it, and name it with \
                 `--actors`. `--no-program` runs only this binary's types"
            );
            Failure { message: format!("{}\n\n{remedy}", failure.message), ..failure }
        })
    }

    /// Adds the types of a text that is being deployed.
    pub fn with_text(self, source: SourceText) -> Result<Registry, Failure> {
        let name = printable(&source.file);
        self.with_compiled_source(compile(source, name)?)
    }

    /// Adds the types of a file.
    pub fn with_file(self, path: &Path) -> Result<Registry, Failure> {
        self.with_compiled_source(compile_file(path)?)
    }

    /// Returns false if the binary has no compiler, or if a type has moved from the source file into the binary.
    pub fn may_run(&self, revision: &Revision) -> bool {
        let is_built_in = |of: &RevisionType| !self.are_samples && self.registry.by_name(&of.name).is_some();
        cfg!(feature = "cranelift") && !revision.types.iter().any(is_built_in)
    }

    pub fn with_compiled_source(self, Compiled { name, source, program }: Compiled) -> Result<Registry, Failure> {
        let cannot = |code, why: &str| cannot_load(&name, code, why);
        // SAFETY: the checker is a process of this binary.
        let mut registry = unsafe { self.with_program(program) }.map_err(|error| match error {
            RegisterError::Conflict(registry::Error::Twice(name)) => {
                cannot(Code::InvalidSource, &format!("this binary has a type named `{name}` too. Rename or remove one"))
            }
            RegisterError::Conflict(_) => cannot(Code::InvalidSource, &error.to_string()),
            RegisterError::Memory(_) => cannot(Code::Internal, &error.to_string()),
        })?;
        apply_source(&mut registry, source).map_err(|failed| cannot(failed.code(), &failed.text))?;
        Ok(registry)
    }

    /// Adds the types that a node has compiled and passed to its device host.
    pub fn with_compiled(self, compiled: Option<OwnedFd>) -> Result<Registry, Failure> {
        let Some(compiled) = compiled else { return Ok(self.registry) };
        let failed = |why: String| Failure::new(exit::FAILED, format!("cannot load the node's actor types: {why}"));
        let program = Program::read(&File::from(compiled)).map_err(|why| failed(why.to_string()))?;
        // SAFETY: the node is a process of this binary, and has sealed the file.
        unsafe { self.with_program(program) }.map_err(|why| failed(why.to_string()))
    }

    /// # Safety
    /// As for [`Program::register`].
    unsafe fn with_program(self, program: Program) -> Result<Registry, RegisterError> {
        let mut registry = if self.are_samples { Registry::new() } else { self.registry };
        // SAFETY: the caller's.
        unsafe { program.register(&mut registry) }.map(|()| registry)
    }
}

/// A source file and its code.
pub struct Compiled {
    /// Names the file in error messages.
    name: String,
    source: SourceText,
    program: Program,
}

pub fn compile_file(path: &Path) -> Result<Compiled, Failure> {
    let name = printable(&path.display().to_string());
    let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let text = checker::read(path, &name).map_err(|failure| {
        let remedy = "a node that has run this file starts without it, if you leave out `--actors` and `actors.source`";
        if path.exists() { failure } else { failure.and(remedy) }
    })?;
    compile(SourceText { file, text, lineage: Vec::new() }, name)
}

pub fn compile_revision(source: RevisionSource) -> Result<Compiled, Failure> {
    let revision = &source.revision;
    let name = format!("{} (revision {} of the cluster's program)", printable(&revision.file), revision.number);
    compile(source.into(), name)
}

fn compile(source: SourceText, name: String) -> Result<Compiled, Failure> {
    let why = "this binary was built without the feature `cranelift`. Enable it, or register the types in `main`";
    let program = checker::check_text(&source.text, &name)?.1;
    let program = program.ok_or_else(|| cannot_load(&name, Code::InvalidArgument, why))?;
    Ok(Compiled { name, source, program })
}

fn cannot_load(name: &str, code: Code, why: &str) -> Failure {
    Failure::coded(code, format!("cannot load the actors of {name}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shipped::counter;

    #[test]
    fn a_binary_that_contains_a_type_of_the_program_replaces_the_program() {
        let built_in = |are_samples| {
            let mut registry = Registry::new();
            registry.register::<counter::Actor>().unwrap();
            BuiltIn { registry, are_samples }
        };
        let revision = |names: &[&str]| Revision {
            types: names.iter().map(|name| RevisionType { name: (*name).into(), version: 1, layout_hash: 0 }).collect(),
            ..Revision::default()
        };
        let moved = RevisionSource {
            revision: revision(&["meter", "counter"]),
            text: "never compiled".into(),
            is_deployed: false,
            lineage: Vec::new(),
        };
        let registry = built_in(false).with_revision(Some(moved)).unwrap();
        assert!(registry.by_name("counter").is_some() && registry.source_text().is_none());
        assert_eq!(built_in(false).may_run(&revision(&["meter"])), cfg!(feature = "cranelift"));
        assert_eq!(built_in(true).may_run(&revision(&["counter"])), cfg!(feature = "cranelift"));
    }
}
