//! `actor changes`.

use std::ops::Range;
use std::sync::Arc;

use ringhold_kernels::json::TypeNames;
use ringhold_table::{Rows, Selection};
use serde_json::{Value, json};

use super::args::{ChangesArgs, Format};
use super::cells::cell;
use super::cursor::CursorFile;
use super::scope::Scope;
use super::waiting::{note, print, until_signal};
use super::{format, parse_columns, parse_filter};
use crate::cli::Globals;
use crate::cli::connect;
use crate::cli::exit::{self, Failure};
use crate::cli::output::{self, Output, printable};
use crate::client::admin::Admin;
use crate::client::dynamic::{KEYS, KeyRows, ranges_json, with_keys};
use crate::client::{Change, Changes, Start, TableError, Untyped};

pub fn changes(globals: &Globals, args: &ChangesArgs, output: Output) -> Result<u8, Failure> {
    let format = format(args.format, output)?.unwrap_or(Format::Jsonl);
    let (mut file, cursor) = args.cursor.as_deref().map(CursorFile::open).transpose()?.unzip();
    let (start, from) = match cursor.flatten() {
        Some(cursor) => (Start::After(cursor), "from the cursor on"),
        None if args.all => (Start::Whole, "after all that there are"),
        None => (Start::Now, "from now on"),
    };
    let work = async |admin: &Admin| {
        let scope = Scope::of(admin, args.which.tenant.as_deref()).await?;
        let (schema, filter) = (scope.schema(&args.which.type_name)?, args.which.only.filter.as_deref());
        parse_filter(filter, schema)?;
        let mut feed = scope.client.changes_of(schema);
        if let Some(filter) = filter {
            feed = feed.filter(filter);
        }
        if let Some(columns) = args.columns.as_deref() {
            feed = feed.columns(with_keys(&parse_columns(Some(columns), schema)?));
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
        let lines =
            Lines { format, selection: changes.selection().clone(), keys: KeyRows::new(schema), names: scope.names() };
        note(&format!("listening for changes of `{}` in {}, {from}; Ctrl-C stops it", schema.name, scope.place()));
        let ended = until_signal(async {
            tokio::select! {
                () = output::reader_gone() => Ok(()),
                ended = follow(&mut changes, &lines, &mut file) => ended,
            }
        });
        // The cursor covers only printed changes, so store it after a failure too.
        ended.await.and(store(&mut file, &changes))?;
        Ok(exit::OK)
    };
    // The command runs until it is interrupted, so it waits for a lost node indefinitely.
    connect::run_with(globals, |options| options.reconnect_limit = None, work)
}

fn not_started(error: TableError, args: &ChangesArgs) -> Failure {
    match (&error, &args.cursor) {
        (TableError::Cursor(_), Some(path)) => Failure::usage(format!("--cursor {}: {error}", path.display()))
            .and("name another file, or delete this one to begin again"),
        _ => error.into(),
    }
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
            Change::Rows(rows) => lines.of("changed", &rows),
            Change::Deleted(keys) => lines.of("deleted", &lines.keys.of(&keys)),
            Change::Unmatched(keys) => lines.of("unmatched", &lines.keys.of(&keys)),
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
    keys: KeyRows,
    names: TypeNames,
}

impl Lines {
    fn header(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.format == Format::Csv {
            out.extend(b"_change,_shards,");
            self.selection.write_csv_header(&mut out);
        }
        out
    }

    fn of(&self, change: &str, rows: &Rows) -> Vec<u8> {
        let mut out = Vec::new();
        for packed in rows.as_bytes().chunks(rows.selection().row_bytes()) {
            self.line(change, rows.selection(), packed.to_vec(), &mut out);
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
            Format::Jsonl => format!("{}\n", json!({"_change": "reset", "_shards": ranges_json(shards)})).into(),
        }
    }

    /// Pads and terminates a line that contains this many of the selection's columns.
    fn end_csv(&self, columns: usize, out: &mut Vec<u8>) {
        out.extend(std::iter::repeat_n(b',', self.selection.names().len() - columns));
        out.push(b'\n');
    }
}
