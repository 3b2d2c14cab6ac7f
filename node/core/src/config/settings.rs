//! Everything that a configuration file sets, and how a file is loaded.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ringhold_kernels::registry::Registry;

use super::{Config, Error, Invalid, Overrides, Problem, Source, check, read, rule};

/// The settings of a node: a [`Config`], and the newer keys of a configuration file.
///
/// Programs build `Config` with struct literals, so it cannot gain a field. New keys are private fields here, with methods.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeSettings {
    pub(super) config: Config,
    pub(super) source_file: Option<PathBuf>,
    /// The opposite of `actors.program`.
    pub(super) ignores_program: bool,
    pub(super) fast_types: Vec<String>,
    /// `share` of the devices that set it, by their index.
    pub(super) shares_gpu: BTreeMap<usize, bool>,
}

/// How thoroughly a configuration is checked. Each level includes the previous one.
#[derive(Clone, Copy)]
#[doc(hidden)]
pub enum Checks<'a> {
    /// Checks the rules of the fields, which is enough to find a node and its data.
    Values,
    /// Also checks that the values fit this machine.
    Machine,
    /// Also runs this function to find further problems.
    Also(&'a dyn Fn(&NodeSettings) -> Vec<Problem>),
}

const SOURCE_FIELD: &str = "actors.source";

impl From<Config> for NodeSettings {
    /// Gives the newer keys their defaults.
    fn from(config: Config) -> NodeSettings {
        NodeSettings { config, ..NodeSettings::default() }
    }
}

impl NodeSettings {
    /// Reads the file, if there is one, applies `overrides`, and checks the result.
    ///
    /// # Errors
    /// If the file cannot be read, or has problems. The error lists all of them.
    pub fn load(file: Option<&Path>, overrides: &Overrides) -> Result<NodeSettings, Error> {
        NodeSettings::check_all(file.map(Source::open).transpose()?, overrides, Checks::Machine)
    }

    /// Returns the keys that [`Config`] has.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns the keys that [`Config`] has, for modification.
    pub fn config_mut(&mut self) -> &mut Config {
        &mut self.config
    }

    /// Returns the keys that [`Config`] has, and drops the others.
    pub fn into_config(self) -> Config {
        self.config
    }

    /// Returns `actors.source`: the file with the node's actor types. Only the command line compiles it.
    pub fn source_file(&self) -> Option<&Path> {
        self.source_file.as_deref()
    }

    /// Returns `actors.fast`: the types of the source file that are not `committed`.
    pub fn fast_types(&self) -> &[String] {
        &self.fast_types
    }

    /// Returns `share` of the device with this index in [`Config::devices`], if it is set.
    pub fn shares_gpu(&self, device: usize) -> Option<bool> {
        self.shares_gpu.get(&device).copied()
    }

    /// Returns a valid `actors.source`, whatever other problems the configuration has. The full check needs the types of that file.
    #[doc(hidden)]
    pub fn source_file_in(source: &Source) -> Option<PathBuf> {
        let mut settings = NodeSettings::default();
        read::read(source.text().ok()?, &mut settings, &mut Vec::new());
        let is_valid = check::values(&settings).iter().all(|problem| problem.field != SOURCE_FIELD);
        settings.source_file.filter(|_| is_valid)
    }

    /// Returns whether `actors.program` is off, whatever problems the configuration has.
    #[doc(hidden)]
    pub fn ignores_program_in(source: &Source) -> bool {
        let mut settings = NodeSettings::default();
        if let Ok(text) = source.text() {
            read::read(text, &mut settings, &mut Vec::new());
        }
        settings.ignores_program
    }

    /// Returns the problem for a node that would ignore the source file, because the registry lacks its types.
    pub(crate) fn unused_source_file(&self, registry: &Registry) -> Option<Problem> {
        let file = self.source_file().filter(|_| registry.source_types().is_empty())?;
        Some(Problem {
            field: SOURCE_FIELD.into(),
            line: None,
            value: rule::quoted(&file.display().to_string()),
            rule: "used only by the command line".into(),
            fix: "remove it: an embedded node runs the types that its program registers".into(),
        })
    }

    /// Adds the types of the source file to `actors.committed`, unless `actors.fast` names them.
    pub(crate) fn commit_source_types(&mut self, registry: &Registry) {
        let committed = &mut self.config.actors.committed;
        for name in registry.source_types().iter().map(|actor| &actor.schema.name) {
            if !self.fast_types.contains(name) && !committed.contains(name) {
                committed.push(name.clone());
            }
        }
    }

    #[doc(hidden)]
    pub fn check_all(source: Option<Source>, overrides: &Overrides, checks: Checks<'_>) -> Result<NodeSettings, Error> {
        let mut settings = NodeSettings::default();
        let mut problems = Vec::new();
        let mut lines = read::Lines::default();
        if let Some(source) = &source {
            lines = read::read(source.text()?, &mut settings, &mut problems);
        }
        overrides.apply(&mut settings.config, &mut lines);
        let mut found = match checks {
            Checks::Values => check::values(&settings),
            Checks::Machine | Checks::Also(_) => check::check(&settings),
        };
        if let Checks::Also(check) = checks {
            // Report at most one problem for each field.
            let more = check(&settings).into_iter();
            let more: Vec<Problem> = more.filter(|more| found.iter().all(|known| known.field != more.field)).collect();
            found.extend(more);
        }
        for problem in found {
            // A field that could not be read now has its default value, so a second problem with it would be noise.
            if !problems.iter().any(|known| known.field == problem.field) {
                problems.push(lines.place(problem));
            }
        }
        read::leave_out_consequences(&mut problems);
        problems.sort_by_key(|problem| problem.line.unwrap_or(usize::MAX));
        if problems.is_empty() {
            Ok(settings)
        } else {
            Err(Error::Invalid(Invalid { file: source.and_then(|source| source.file), problems }))
        }
    }
}
