//! The commands about many actors at once: `actor list`, `count`, `changes`, `export`, `import` and `delete`, and `cluster restore`
//! of one type.
//!
//! These commands may run for long, so `--deadline` limits each wait for the nodes and not the whole command.

mod ahead;
pub mod args;
mod cells;
mod changes;
pub(super) mod cursor;
mod delete;
mod export;
pub(super) mod import;
mod list;
mod restore;
pub(super) mod scope;
pub(super) mod waiting;

use ringhold_actor::schema::Schema;
use ringhold_table::{Filter, Order, Selection};
use serde_json::{Value, json};

use super::backup;
use super::output::{Output, number};
use crate::client::dynamic::lacking_json;
use crate::client::{Code, EditError, Edited, Lacking, TableError};
use crate::exit::{self, Failure};
use crate::progress::Unit;
use args::{CsvArgs, Format};
pub use changes::changes;
pub use delete::delete;
pub use export::export;
pub use import::import;
pub use list::{count, list};
pub use restore::restore;

/// Shows how many actors are done, once the total is known.
fn progress(what: &'static str) -> impl FnMut(u64, u64) {
    backup::progress_in(Unit { text: number, what })
}

/// Returns the format that was asked for; `None` with `--json`.
fn format(asked: Option<Format>, csv: &CsvArgs, output: Output) -> Result<Option<Format>, Failure> {
    if (csv.bom || csv.no_escape) && asked != Some(Format::Csv) {
        return Err(Failure::usage("--bom and --no-escape apply only to CSV: add --format csv"));
    }
    match (asked, output.json) {
        (Some(_), true) => Err(Failure::usage("--json and --format both choose the output format: use only one")),
        (None, true) => Ok(None),
        (asked, false) => Ok(Some(asked.unwrap_or(Format::Table))),
    }
}

fn parse_filter(text: Option<&str>, schema: &Schema) -> Result<Option<Filter>, Failure> {
    text.map(|text| Filter::parse(text, &schema.state).map_err(|error| wrong("--where", schema, &error))).transpose()
}

fn parse_order(text: &str, schema: &Schema) -> Result<Order, Failure> {
    Order::parse(text, &schema.state).map_err(|error| wrong("--sort", schema, &error))
}

fn parse_columns(text: Option<&str>, schema: &Schema) -> Result<Selection, Failure> {
    Selection::parse(text, &schema.state).map_err(|error| wrong("--columns", schema, &error))
}

fn wrong(flag: &str, schema: &Schema, error: &ringhold_table::Error) -> Failure {
    let details = Some(json!({"flag": flag, "at": error.at}));
    Failure { details, ..Failure::coded(Code::InvalidArgument, format!("{flag} for `{}`: {error}", schema.name)) }
}

/// Lists the shards that cannot be read, with one line for each device.
fn lacking_text(lacking: &[Lacking]) -> String {
    lacking.iter().map(|lacks| format!("\n  {}", super::output::printable(&lacks.to_string()))).collect()
}

/// Lists the types that were finished before a failure, if any.
fn finished<'a>(schemas: impl Iterator<Item = &'a Schema>) -> String {
    let names: Vec<String> = schemas.map(|schema| format!("`{}`", schema.name)).collect();
    if names.is_empty() { String::new() } else { format!("done before that: {}", names.join(", ")) }
}

fn edited_json(Edited { created, replaced, kept, deleted }: Edited) -> Value {
    json!({"created": created, "replaced": replaced, "kept": kept, "deleted": deleted})
}

impl From<TableError> for Failure {
    fn from(error: TableError) -> Failure {
        let code = error.code();
        match error {
            TableError::Client(error) => error.into(),
            TableError::Incomplete(lacking) => Failure {
                details: Some(json!({"lacking": lacking_json(&lacking)})),
                ..Failure::coded(code, format!("not all actors can be read:{}", lacking_text(&lacking)))
            },
            TableError::Query(_) | TableError::Cursor(_) => Failure::coded(code, error.to_string()),
        }
    }
}

impl From<EditError> for Failure {
    fn from(error: EditError) -> Failure {
        let (message, done) = (error.to_string(), edited_json(error.done));
        let cause = Failure::from(error.cause);
        let mut details = cause.details.unwrap_or_else(|| json!({}));
        details["done"] = done;
        Failure { message, details: Some(details), ..cause }
    }
}

impl From<crate::export::Error> for Failure {
    fn from(error: crate::export::Error) -> Failure {
        use crate::export::Error;
        match error {
            Error::Table(error) => error.into(),
            Error::Edit(error) => error.into(),
            Error::Folder(error) => error.into(),
            Error::NotConverted { .. } => Failure::coded(crate::client::Code::DataLoss, error.to_string()),
            Error::NoExport { .. } => Failure::usage(error.to_string()),
            _ => Failure::new(exit::FAILED, error.to_string()),
        }
    }
}
