//! The changes between two layouts, and the instructions that a user gives for them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::Part;
use crate::suggest;

/// One difference between the running and the next layout of a type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub part: Part,
    /// The names of the enclosing fields and variants, joined by dots. It is empty for the whole type, or for its keys.
    pub path: String,
    /// The type of the field, or `None` for a variant.
    pub ty: Option<String>,
    pub effect: Effect,
    /// For a loss or a limit, the path of the field that could be dropped to accept it.
    pub drop: Option<String>,
}

/// The effect of a deploy on a field, a variant or a type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    Added,
    /// It is added without a default, and zero would be an invented value.
    Required,
    /// Every value is converted between these types.
    Resized {
        from: String,
        to: String,
    },
    Renamed {
        to: String,
    },
    /// The user has agreed to lose its values.
    Dropped,
    Removed,
    /// Values of the one type do not fit the other.
    Replaced {
        from: String,
        to: String,
    },
    /// Only some values fit the other type. Replies are converted backwards, so for them this is a wider type.
    Limited {
        from: String,
        to: String,
    },
    /// The user has agreed to lose the values that do not fit.
    Trimmed,
}

impl Change {
    pub(super) fn of_type(effect: Effect) -> Change {
        Change { part: Part::State, path: String::new(), ty: None, effect, drop: None }
    }

    /// Returns whether values that contain the field or variant cannot be converted. Replies are converted backwards, so they need
    /// no variant that is removed, and no value for a field that is added.
    pub fn is_loss(&self) -> bool {
        match self.effect {
            Effect::Removed | Effect::Replaced { .. } => self.part != Part::Reply || self.ty.is_some(),
            Effect::Required => self.part != Part::Reply,
            _ => false,
        }
    }

    /// Returns whether the conversion of the field depends on its value. A reply may hold a variant that its client does not know.
    pub fn is_limit(&self) -> bool {
        let is_inner_variant = self.ty.is_none() && self.path.contains('.');
        matches!(self.effect, Effect::Limited { .. })
            || self.part == Part::Reply && self.effect == Effect::Added && is_inner_variant
    }

    /// Returns the message, the reply or the field of the state that contains the change.
    pub fn root(&self) -> &str {
        self.path.split('.').next().unwrap_or_default()
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Change { part, path, ty, effect, .. } = self;
        let what = match (part, path.split_once('.')) {
            _ if path.is_empty() && matches!(effect, Effect::Added | Effect::Removed) => "the type".into(),
            _ if path.is_empty() => "the keys".into(),
            (Part::State, _) => format!("`{path}`"),
            (Part::Message, None) => format!("the message `{path}`"),
            (Part::Reply, None) => format!("the reply `{path}`"),
            (Part::Message, Some((root, inner))) => format!("`{inner}` in the message `{root}`"),
            (Part::Reply, Some((root, inner))) => format!("`{inner}` in the reply `{root}`"),
        };
        let ty = ty.as_ref().map_or(String::new(), |ty| format!(" ({ty})"));
        match effect {
            Effect::Added => write!(f, "adds {what}{ty}"),
            Effect::Required if *part == Part::Reply => write!(f, "adds {what}{ty}"),
            Effect::Required => write!(f, "adds {what}{ty} without a default"),
            Effect::Trimmed => write!(f, "drops the values of {what} that do not fit"),
            Effect::Dropped => write!(f, "drops {what}{ty}"),
            Effect::Removed => write!(f, "removes {what}{ty}"),
            Effect::Renamed { to } => write!(f, "renames {what} to `{to}`"),
            Effect::Resized { from, to } | Effect::Replaced { from, to } | Effect::Limited { from, to } => {
                write!(f, "changes {what} from {from} to {to}")
            }
        }
    }
}

/// The options `--drop` and `--rename` of a deploy. A path starts with the name of a type, and names something in its running layout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edits {
    pub drops: Vec<String>,
    /// Paths, each with the new name of its last part.
    pub renames: Vec<(String, String)>,
    /// Whether fields get their earlier names back if a layout returns. In a new file, an equal layout may be a coincidence.
    pub is_rollback: bool,
}

/// Finds the comments `//@ required TYPE.PATH`, with which a translator names the fields that must not start at zero. The paths are
/// those of the file's own layouts. Returns the paths of one type, without its name.
pub(super) fn required<'a>(text: &'a str, of: &str) -> BTreeSet<&'a str> {
    text.lines().filter_map(|line| line.strip_prefix("//@ required ")?.strip_prefix(of)?.strip_prefix('.')).collect()
}

/// Why an option does not fit a deploy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot {verb} `{path}`: {why}")]
pub struct InvalidEdit {
    verb: &'static str,
    path: String,
    why: String,
}

impl InvalidEdit {
    pub(super) fn drop(of: &str, path: &str, why: String) -> InvalidEdit {
        InvalidEdit { verb: "drop", path: format!("{of}.{path}"), why }
    }

    pub(super) fn rename(of: &str, path: &str, why: String) -> InvalidEdit {
        InvalidEdit { verb: "rename", ..InvalidEdit::drop(of, path, why) }
    }
}

impl Edits {
    /// Divides the edits among the types, and removes the types' names from their paths.
    pub(super) fn by_type(&self, names: &[&str]) -> Result<BTreeMap<String, Edits>, InvalidEdit> {
        // The name of a type may contain dots.
        let split = |verb, path: &str| {
            let splits = names.iter().filter_map(|name| Some((*name, path.strip_prefix(name)?.strip_prefix('.')?)));
            let found = splits.max_by_key(|(name, _)| name.len());
            found.map(|(name, rest)| (name.to_owned(), rest.to_owned())).ok_or_else(|| {
                let hint = match path.rsplit_once('.').filter(|_| !names.contains(&path)) {
                    Some((of, _)) => suggest::hint(of, names.iter().copied()),
                    None => "a whole type cannot be dropped or renamed".into(),
                };
                let why = format!("write TYPE.FIELD, with a type of the running source file; {hint}");
                InvalidEdit { verb, path: path.into(), why }
            })
        };
        let mut by_type = BTreeMap::<String, Edits>::new();
        for path in &self.drops {
            let (name, path) = split("drop", path)?;
            by_type.entry(name).or_default().drops.push(path);
        }
        for (path, to) in &self.renames {
            let (name, path) = split("rename", path)?;
            by_type.entry(name).or_default().renames.push((path, to.clone()));
        }
        Ok(by_type)
    }

    /// Refuses the edits of a type whose fields the deploy does not convert.
    pub(super) fn unused(&self, of: &str) -> InvalidEdit {
        let why = format!("the deploy converts no fields of `{of}`. Leave the option out");
        match self.drops.first() {
            Some(path) => InvalidEdit::drop(of, path, why),
            None => InvalidEdit::rename(of, &self.renames[0].0, why),
        }
    }
}
