//! `actor changes`.

use std::ops::Range;
use std::sync::Arc;

use ringhold_kernels::id::Key;
use ringhold_kernels::json::TypeNames;
use ringhold_kernels::schema::Schema;
use ringhold_table::{Row, Rows, Selection};
use serde_json::{Value, json};

use super::args::{ChangesArgs, Format};
use super::cells::cell;
use super::cursor::CursorFile;
use super::scope::Scope;
use super::waiting::{note, print, until_signal};
use super::{format, parse_columns, parse_filter};
use crate::cli::Globals;
use crate::cli::connect::{self, Connection};
use crate::cli::exit::{self, Failure};
use crate::cli::output::{self, Output, printable};
use crate::client::{Change, Changes, Start, TableError, Untyped};

/// The columns that every line about an actor begins with.
pub const KEYS: [&str; 2] = ["_key", "_name"];

pub fn changes(globals: &Globals, args: &ChangesArgs, output: Output) -> Result<u8, Failure> {
    let format = format(args.format, output)?.unwrap_or(Format::Jsonl);
    let (mut file, cursor) = args.cursor.as_deref().map(CursorFile::open).transpose()?.unzip();
    let (start, from) = match cursor.flatten() {
        Some(cursor) => (Start::After(cursor), "from the cursor on"),
        None if args.all => (Start::Whole, "after all that there are"),
        None => (Start::Now, "from now on"),
    };
    connect::run_reconnecting(globals, async |node: &Connection| {
        let scope = Scope::of(node, args.which.tenant.as_deref()).await?;
        let (schema, filter) = (scope.schema(&args.which.type_name)?, args.which.only.filter.as_deref());
        parse_filter(filter, schema)?;
        let mut feed = scope.client.changes_of(schema);
        if let Some(filter) = filter {
            feed = feed.filter(filter);
        }
        if let Some(columns) = args.columns.as_deref() {
            feed = feed.columns(with_keys(columns, schema)?);
        }
        if let Some(tenant) = scope.other_tenant() {
            feed = feed.tenant(tenant);
        }
        if args.unmatched {
            feed = feed.unmatched();
        }
        let started = until_signal(async { feed.start(start).await.map_err(|error| not_started(error, args)) }).await?;
        let Some(mut changes) = started else { return Ok(exit::OK) };
        store(&mut file, &changes)?;
        let lines = Lines::new(format, changes.selection().clone(), schema, scope.names())?;
        note(&format!("listening for changes of `{}` in {}, {from}; Ctrl-C ends it", schema.name, scope.place()));
        let ended = until_signal(async {
            tokio::select! {
                () = output::reader_gone() => Ok(()),
                ended = follow(&mut changes, &lines, &mut file) => ended,
            }
        });
        // The cursor covers only what has been printed, however this ends.
        ended.await.and(store(&mut file, &changes))?;
        Ok(exit::OK)
    })
}

fn not_started(error: TableError, args: &ChangesArgs) -> Failure {
    match (&error, &args.cursor) {
        (TableError::Cursor(_), Some(path)) => Failure::usage(format!("--cursor {}: {error}", path.display()))
            .and("name another file, or delete this one to begin again"),
        _ => error.into(),
    }
}

/// Returns the columns that the user has chosen, behind [`KEYS`].
pub fn with_keys(columns: &str, schema: &Schema) -> Result<String, Failure> {
    let chosen = parse_columns(Some(columns), schema)?;
    let others = chosen.names().into_iter().filter(|name| !KEYS.contains(name));
    Ok(KEYS.into_iter().chain(others).collect::<Vec<_>>().join(","))
}

fn store(file: &mut Option<CursorFile>, changes: &Changes<Untyped>) -> Result<(), Failure> {
    file.as_mut().map_or(Ok(()), |file| file.store(changes.cursor()))
}

/// Prints changes until stdout accepts no more.
async fn follow(changes: &mut Changes<Untyped>, lines: &Lines, file: &mut Option<CursorFile>) -> Result<(), Failure> {
    print(lines.header()).await?;
    let mut has_printed = false;
    while output::is_open() {
        let text = match changes.next().await? {
            Change::Rows(rows) => lines.changed(&rows),
            Change::Deleted(keys) => lines.keys("deleted", &keys),
            Change::Unmatched(keys) => lines.keys("unmatched", &keys),
            Change::Reset(shards) => lines.reset(shards.ranges()),
            Change::Progress => {
                if std::mem::take(&mut has_printed) || file.as_ref().is_some_and(CursorFile::is_stale) {
                    store(file, changes)?;
                }
                continue;
            }
            Change::Behind(lacking) => {
                note(&format!("behind: {}. Its changes follow when it is back", printable(&lacking.to_string())));
                continue;
            }
        };
        has_printed = true;
        print(text).await?;
    }
    Ok(())
}

/// Writes a line for each change.
struct Lines {
    format: Format,
    selection: Arc<Selection>,
    /// [`KEYS`] alone, and a state to pack such rows with.
    keys: Arc<Selection>,
    zeros: Vec<u8>,
    names: TypeNames,
}

impl Lines {
    fn new(format: Format, selection: Arc<Selection>, schema: &Schema, names: TypeNames) -> Result<Lines, Failure> {
        let keys = Arc::new(parse_columns(Some(&KEYS.join(",")), schema)?);
        Ok(Lines { format, selection, keys, zeros: vec![0; schema.state.size()], names })
    }

    fn header(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.format == Format::Csv {
            out.extend(b"_change,_shards,");
            self.selection.write_csv_header(&mut out);
        }
        out
    }

    fn changed(&self, rows: &Rows) -> Vec<u8> {
        let mut out = Vec::new();
        for packed in rows.as_bytes().chunks(rows.selection().row_bytes()) {
            self.line("changed", rows.selection(), packed.to_vec(), &mut out);
        }
        out
    }

    fn keys(&self, change: &str, keys: &[Key]) -> Vec<u8> {
        let mut out = Vec::new();
        for key in keys {
            let mut packed = Vec::new();
            self.keys.pack(&Row { key: *key, handled: 0, faults: 0, state: &self.zeros }, &mut packed);
            self.line(change, &self.keys, packed, &mut out);
        }
        out
    }

    fn line(&self, change: &str, selection: &Arc<Selection>, packed: Vec<u8>, out: &mut Vec<u8>) {
        let row = Rows::new(selection.clone(), packed).expect("it is one whole row");
        match self.format {
            Format::Table => {
                let values = selection.names().into_iter().zip(row.values(0, &self.names)).skip(KEYS.len());
                let values = values.map(|(name, value)| match value {
                    // In quotes, since it may have spaces.
                    Value::String(_) => format!("  {name}={}", printable(&value.to_string())),
                    other => format!("  {name}={}", cell(&other)),
                });
                out.extend(format!("{change:9}  {}{}\n", row.key(0), values.collect::<String>()).as_bytes());
            }
            Format::Csv => {
                out.extend(format!("{change},,").as_bytes());
                row.write_csv(&self.names, out);
                out.pop();
                self.end_csv(selection.names().len(), out);
            }
            Format::Jsonl => {
                out.extend(format!("{{\"_change\":\"{change}\"").as_bytes());
                let brace = out.len();
                row.write_json_lines(&self.names, out);
                out[brace] = b',';
            }
        }
    }

    fn reset(&self, shards: &[Range<u32>]) -> Vec<u8> {
        let listed = |between| {
            let each = shards.iter().map(|range| match range.len() {
                1 => range.start.to_string(),
                _ => format!("{}-{}", range.start, range.end - 1),
            });
            each.collect::<Vec<_>>().join(between)
        };
        match self.format {
            Format::Table => format!("{:9}  shards {}: all their actors follow\n", "reset", listed(",")).into(),
            Format::Csv => {
                let mut out = format!("reset,{}", listed(" ")).into();
                self.end_csv(0, &mut out);
                out
            }
            Format::Jsonl => {
                let shards: Vec<[u32; 2]> = shards.iter().map(|range| [range.start, range.end]).collect();
                format!("{}\n", json!({"_change": "reset", "_shards": shards})).into()
            }
        }
    }

    /// Ends a line that has so many of the selection's columns.
    fn end_csv(&self, columns: usize, out: &mut Vec<u8>) {
        out.extend(std::iter::repeat_n(b',', self.selection.names().len() - columns));
        out.push(b'\n');
    }
}
