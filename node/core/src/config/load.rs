//! Loads a configuration file, and checks it as a whole.

use std::path::{Path, PathBuf};

use ringhold_actor::registry::{ActorType, Registry};

use super::{Config, Error, Invalid, Overrides, Problem, Source, check, read, rule};

/// How thoroughly a configuration is checked. Each level includes the previous one.
#[derive(Clone, Copy)]
#[doc(hidden)]
pub enum Checks<'a> {
    /// Checks the rules of the fields, which is enough to find a node and its data.
    Values,
    /// Also checks that the values fit this machine.
    Machine,
    /// Also runs this function to find further problems.
    Also(&'a dyn Fn(&Config) -> Vec<Problem>),
}

const SOURCE_FIELD: &str = "actors.source";

impl Config {
    /// Reads the file, if there is one, applies `overrides`, and checks the result.
    ///
    /// # Errors
    /// If the file cannot be read, or has problems. The error lists all of them.
    pub fn load(file: Option<&Path>, overrides: &Overrides) -> Result<Config, Error> {
        Config::check_all(file.map(Source::open).transpose()?, overrides, Checks::Machine)
    }

    /// Returns a valid `actors.source`, whatever other problems the configuration has. The full check needs the types of that file.
    #[doc(hidden)]
    pub fn source_file_in(source: &Source) -> Option<PathBuf> {
        let mut config = Config::default();
        read::read(source.text().ok()?, &mut config, &mut Vec::new());
        let is_valid = check::values(&config).iter().all(|problem| problem.field != SOURCE_FIELD);
        config.actors.source.filter(|_| is_valid)
    }

    /// Returns whether `actors.program` is off, whatever problems the configuration has.
    #[doc(hidden)]
    pub fn ignores_program_in(source: &Source) -> bool {
        let mut config = Config::default();
        if let Ok(text) = source.text() {
            read::read(text, &mut config, &mut Vec::new());
        }
        !config.actors.program
    }

    /// Returns the problem for a node that would ignore the source file, because the registry lacks its types.
    pub(crate) fn unused_source_file(&self, registry: &Registry) -> Option<Problem> {
        let file = self.actors.source.as_ref().filter(|_| registry.source_types().is_empty())?;
        Some(Problem {
            field: SOURCE_FIELD.into(),
            line: None,
            value: rule::quoted(&file.display().to_string()),
            rule: "used only by the command line".into(),
            fix: "remove it: an embedded node runs the types that its program registers".into(),
        })
    }

    /// Returns whether a registered type has the grade `committed`.
    #[doc(hidden)]
    pub fn commits(&self, of: &ActorType, registry: &Registry) -> bool {
        let name = &of.schema.name;
        self.actors.committed.contains(name) || !self.actors.fast.contains(name) && !registry.is_fast(of.type_id)
    }

    #[doc(hidden)]
    pub fn check_all(source: Option<Source>, overrides: &Overrides, checks: Checks<'_>) -> Result<Config, Error> {
        let mut config = Config::default();
        let mut problems = Vec::new();
        let mut lines = read::Lines::default();
        if let Some(source) = &source {
            lines = read::read(source.text()?, &mut config, &mut problems);
        }
        overrides.apply(&mut config, &mut lines);
        let mut found = match checks {
            Checks::Values => check::values(&config),
            Checks::Machine | Checks::Also(_) => check::check(&config),
        };
        if let Checks::Also(check) = checks {
            // Report at most one problem for each field.
            let more = check(&config).into_iter();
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
            Ok(config)
        } else {
            Err(Error::Invalid(Invalid { file: source.and_then(|source| source.file), problems }))
        }
    }
}
