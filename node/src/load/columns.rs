//! Matches the columns of a file with the key and the fields of a message or a state.

use ringhold_actor::id::KeyType;
use ringhold_actor::json::TypeNames;
use ringhold_actor::schema::{Field, Out, Schema, Shape, Type};
use ringhold_actor::suggest::{self, excerpt};

use super::options::{FileArgs, KeyFormat};
use super::table::is_numeric;

/// The columns that tables have beside the fields.
const OWN_COLUMNS: [&str; 6] = ["_key", "_name", "_form", "_handled", "_faults", "_shard"];
/// How many columns an error lists.
pub const LISTED_MAX: usize = 20;

/// The value that each row becomes.
pub struct Target {
    /// The type of all messages, or of the state.
    pub ty: Type,
    /// The tag of the message. `None` for a state.
    pub tag: Option<u32>,
    pub fields: Vec<Field>,
    pub key_type: KeyType,
    pub names: TypeNames,
}

/// The column of each part of a [`Target`].
pub struct Binding {
    pub columns: Vec<String>,
    pub key: usize,
    /// The columns `_name` and `_form`, if the keys are those of a listing.
    pub name: Option<usize>,
    pub form: Option<usize>,
    pub fields: Vec<Bound>,
    pub handled: Option<usize>,
    pub faults: Option<usize>,
    /// The fields of a state that have no column, and are neither optional nor have a default.
    pub missing: Vec<String>,
    pub unused: Vec<String>,
}

impl Binding {
    /// Returns whether the keys are as `actor list` prints them, so that nothing needs to be inferred.
    pub fn has_listed_keys(&self) -> bool {
        is_listed_key(&self.columns[self.key])
    }

    /// Returns whether `actor list` has written the file.
    pub fn is_listing(&self) -> bool {
        self.columns.iter().any(|column| is_listed_key(column))
    }
}

fn is_listed_key(column: &str) -> bool {
    matches!(column, "_key" | "_name")
}

pub struct Bound {
    pub column: usize,
    pub offset: usize,
    pub ty: Type,
    pub has_default: bool,
}

/// Reduces a name to its letters and digits in lower case, so that `First Name` matches `first_name`. A leading
/// underscore is kept, because `_name` is not the field `name`, and so is a backtick before it.
pub fn folded(name: &str) -> String {
    let letters = name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase);
    let mark = name.chars().next().filter(|_| name.starts_with('_') || name.starts_with("`_"));
    mark.into_iter().chain(letters).collect()
}

impl Target {
    pub fn state(schema: &Schema, names: TypeNames) -> Target {
        let (ty, fields) = (schema.state.clone(), schema.state.fields().to_vec());
        Target { ty, tag: None, fields, key_type: schema.key_type(), names }
    }

    pub fn message(schema: &Schema, name: &str, names: TypeNames) -> Result<Target, String> {
        let variants = if let Type::Enum(messages) = &schema.message { &messages.variants[..] } else { &[] };
        let Some(tag) = variants.iter().position(|variant| variant.name == name) else {
            let hint = suggest::hint(name, variants.iter().map(|variant| variant.name.as_str()));
            return Err(format!("`{}` has no message `{}`; {hint}", schema.name, excerpt(name)));
        };
        let (ty, fields) = (schema.message.clone(), variants[tag].fields.clone());
        Ok(Target { ty, tag: Some(tag as u32), fields, key_type: schema.key_type(), names })
    }

    /// Returns the value of a row that has no cells.
    pub fn initial(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.ty.size()];
        if let Some(tag) = self.tag {
            bytes[..4].copy_from_slice(&tag.to_le_bytes());
        }
        for field in &self.fields {
            field.write_initial(&mut Out::new(&mut bytes).at(field.offset as usize));
        }
        bytes
    }

    /// Checks the arguments against the fields.
    pub fn check(&self, args: &FileArgs) -> Result<(), String> {
        let paths = paths(&self.fields);
        let names = || paths.iter().map(String::as_str);
        if let Some((field, _)) = args.renamed.iter().find(|(field, _)| !names().any(|name| name == field)) {
            return Err(format!("--column: there is no field `{field}`; {}", suggest::hint(field, names())));
        }
        if self.key_type.is_stored() && args.key_column.as_deref() == Some("_key") {
            return Err("--key: the column `_key` has only the hashes of this type's keys: use `_name`".into());
        }
        for (format, word) in [(KeyFormat::Hash, "hash"), (KeyFormat::Mixed, "mixed")] {
            if args.key_format == Some(format) && self.key_type != KeyType::Untyped {
                return Err(format!("--key-format {word}: this type declares its keys as `{}`", self.key_type));
            }
        }
        Ok(())
    }

    /// Counts the wanted names among these columns.
    pub fn matches(&self, columns: &[String], args: &FileArgs) -> usize {
        let columns: Vec<String> = columns.iter().map(|column| folded(column)).collect();
        let paths = paths(&self.fields);
        let fields = paths.iter().map(|path| renamed(args, path).unwrap_or(path));
        self.key_columns(args).into_iter().chain(fields).filter(|name| columns.contains(&folded(name))).count()
    }

    /// Returns the names that the column of keys may have, the best first.
    fn key_columns<'a>(&self, args: &'a FileArgs) -> Vec<&'a str> {
        match &args.key_column {
            Some(name) => vec![name.as_str()],
            None if self.key_type.is_stored() => vec!["_name"],
            None => vec!["_key", "_name"],
        }
    }

    /// Finds the columns. Every field of a message needs one, unless it is optional or has a default.
    pub fn bind(&self, columns: &[String], args: &FileArgs) -> Result<Binding, String> {
        let is_ignored = |column: &String| args.ignored.iter().any(|ignored| folded(ignored) == folded(column));
        let mut header = Finder {
            columns,
            is_ignored: columns.iter().map(is_ignored).collect(),
            is_used: vec![false; columns.len()],
            bound: Vec::new(),
            absent: Vec::new(),
        };
        let wanted = self.key_columns(args);
        let Some(key) = wanted.iter().find_map(|name| header.find(name).transpose()).transpose()? else {
            let (name, listed) = (wanted[0], header.listed());
            let is_row = columns.iter().any(|column| is_numeric(column));
            let or_header = if is_row { ". If the file has no header, add --header" } else { "" };
            return Err(format!("there is no column `{name}` for the keys: name one with --key. {listed}{or_header}"));
        };
        for field in &self.fields {
            // A listing puts a field in backticks if it has the name of one of the listing's own columns.
            let quoted = format!("`{}`", field.name);
            let is_quoted = OWN_COLUMNS.contains(&field.name.as_str())
                && (columns.contains(&quoted) || self.tag.is_none() && is_listed_key(&columns[key]));
            header.bind(&field.name, if is_quoted { &quoted } else { &field.name }, field, 0, args)?;
        }
        let (handled, faults) = (header.find("_handled")?, header.find("_faults")?);
        let unused = header.unused();
        // A misspelt column would silently leave its field empty.
        for (name, _) in &header.absent {
            if let Some(near) = suggest::nearest(name, unused.iter().map(String::as_str)) {
                return Err(format!(
                    "there is no column `{name}`, but there is `{near}`: add --column '{name}={near}' to read it, or \
                     --ignore '{near}'"
                ));
            }
        }
        let required = header.absent.iter().filter(|(_, is_optional)| !is_optional);
        let missing: Vec<String> = required.map(|(name, _)| name.clone()).collect();
        if let Some(name) = missing.first().filter(|_| self.tag.is_some() || header.bound.is_empty()) {
            return Err(format!(
                "there is no column `{name}`: name one with --column {name}=COLUMN. {}",
                header.listed()
            ));
        }
        let listed = |name: &str| {
            let at = columns.iter().position(|column| column == name && !is_ignored(column));
            at.filter(|_| is_listed_key(&columns[key]))
        };
        let (name, form, fields) = (listed("_name"), listed("_form"), header.bound);
        Ok(Binding { columns: columns.to_vec(), key, name, form, fields, handled, faults, missing, unused })
    }
}

/// Lists these fields and the fields of their structs, such as `limits` and `limits.daily`.
fn paths(fields: &[Field]) -> Vec<String> {
    let mut all = Vec::new();
    for field in fields {
        all.push(field.name.clone());
        if let Shape::Struct(of) = field.ty.shape() {
            all.extend(paths(&of.fields).iter().map(|path| format!("{}.{path}", field.name)));
        }
    }
    all
}

fn renamed<'a>(args: &'a FileArgs, field: &str) -> Option<&'a str> {
    args.renamed.iter().find(|(name, _)| name == field).map(|(_, column)| column.as_str())
}

/// Looks up columns, and records the results.
struct Finder<'a> {
    columns: &'a [String],
    is_ignored: Vec<bool>,
    is_used: Vec<bool>,
    bound: Vec<Bound>,
    /// The names that were not found, each with whether its field may be left out.
    absent: Vec<(String, bool)>,
}

impl Finder<'_> {
    /// Finds the column with exactly this name or, failing that, with the same letters.
    fn find(&mut self, name: &str) -> Result<Option<usize>, String> {
        let readable = || (0..self.columns.len()).filter(|at| !self.is_ignored[*at]);
        let mut found: Vec<usize> = readable().filter(|at| self.columns[*at] == name).collect();
        if found.is_empty() {
            let letters = folded(name);
            found = readable().filter(|at| folded(&self.columns[*at]) == letters).collect();
        }
        match found[..] {
            [] => Ok(None),
            [only] => {
                self.is_used[only] = true;
                Ok(Some(only))
            }
            [first, second, ..] => {
                Err(format!("columns {} and {} are both `{name}`: rename one", first + 1, second + 1))
            }
        }
    }

    /// Binds the field at `path` to its column, or the fields of a struct to columns such as `limits.daily`. `name` is the column's
    /// name, unless `--column` gives another.
    fn bind(&mut self, path: &str, name: &str, field: &Field, base: usize, args: &FileArgs) -> Result<(), String> {
        let (offset, name) = (base + field.offset as usize, renamed(args, path).unwrap_or(name));
        let is_below = |part: &str, whole: &str| part.to_lowercase().starts_with(&format!("{}.", whole.to_lowercase()));
        let has_renamed_part = args.renamed.iter().any(|(part, _)| is_below(part, path));
        let column = if has_renamed_part { None } else { self.find(name)? };
        match (column, field.ty.shape()) {
            (Some(column), _) => {
                self.bound.push(Bound { column, offset, ty: field.ty.clone(), has_default: field.default.is_some() });
            }
            (None, Shape::Struct(of))
                if has_renamed_part || self.columns.iter().any(|column| is_below(column, name)) =>
            {
                for part in &of.fields {
                    self.bind(&format!("{path}.{}", part.name), &format!("{name}.{}", part.name), part, offset, args)?;
                }
            }
            (None, _) if renamed(args, path).is_some() => {
                return Err(format!("there is no column `{name}`, which --column names. {}", self.listed()));
            }
            (None, _) => self.absent.push((path.into(), field.may_be_omitted())),
        }
        Ok(())
    }

    fn unused(&self) -> Vec<String> {
        let unread = (0..self.columns.len()).filter(|at| !self.is_used[*at] && !self.is_ignored[*at]);
        let named = unread.map(|at| &self.columns[at]).filter(|name| !name.is_empty());
        named.filter(|name| !OWN_COLUMNS.contains(&name.as_str())).map(|name| excerpt(name).into()).collect()
    }

    fn listed(&self) -> String {
        let names: Vec<_> = self.columns.iter().take(LISTED_MAX).map(|name| format!("`{}`", excerpt(name))).collect();
        let more = if self.columns.len() > LISTED_MAX { ", …" } else { "" };
        format!("The columns are {}{more}", suggest::list(names.iter().map(String::as_str)))
    }
}
