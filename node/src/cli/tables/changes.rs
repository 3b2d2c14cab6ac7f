//! `actor changes`.

use std::io::stdout;
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringhold_actor::json::TypeNames;
use ringhold_table::{CSV_BOM, CsvText, Rows, Selection};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::args::{ChangesArgs, Format};
use super::cells::cell;
use super::cursor::CursorFile;
use super::scope::Scope;
use super::waiting::{print, until_signal};
use super::{format, parse_columns, parse_filter};
use crate::cli::Globals;
use crate::cli::connect;
use crate::cli::output::{self, Output, printable};
use crate::client::admin::Admin;
use crate::client::dynamic::{KEYS, KeyRows, ranges_json, with_keys};
use crate::client::{Change, Changes, Cursor, Start, TableError, Untyped};
use crate::exit::{self, Failure};
use crate::progress::note;

/// How often a cursor is stored that has advanced without a line of output. One that is too old would begin with the whole table.
const QUIET_PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How often the output is checked while a cursor waits for its reader.
const READER_POLL_INTERVAL: Duration = Duration::from_millis(50);

pub fn changes(globals: &Globals, args: &ChangesArgs, output: Output) -> Result<u8, Failure> {
    let format = format(args.format, &args.csv, output)?.unwrap_or(Format::Jsonl);
    let (mut file, cursor) = args.cursor.as_deref().map(CursorFile::open).transpose()?.unzip();
    let default = if args.all { Start::Whole } else { Start::Now };
    let start = cursor.flatten().map(Start::After).or_else(|| args.start.clone()).unwrap_or(default);
    let from = match start {
        Start::After(_) => "from the cursor on",
        Start::Whole => "beginning with all actors",
        Start::Now => "from now on",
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
        mark(changes.cursor(), &mut file)?;
        let lines = Lines {
            format,
            text: args.csv.text(),
            has_bom: args.csv.bom,
            has_cursors: args.print_cursors,
            selection: changes.selection().clone(),
            keys: KeyRows::new(schema),
            names: scope.names(),
        };
        let from = if changes.filter_changed() {
            "beginning with all actors, because the cursor is for another filter"
        } else {
            from
        };
        note(&format!("listening for changes of `{}` in {}, {from}; Ctrl-C stops it", schema.name, scope.place()));
        let ended = until_signal(async {
            tokio::select! {
                () = output::reader_gone() => Ok(()),
                ended = follow(&mut changes, &lines, &mut file) => ended,
            }
        });
        // The stored cursor covers only changes that were read, so store it after a failure too.
        ended.await.and(store(&mut file))?;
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

/// Stores the newest cursor that the reader has reached.
fn store(file: &mut Option<CursorFile>) -> Result<(), Failure> {
    file.as_mut().map_or(Ok(()), |file| file.store(stdout().as_fd()))
}

/// Prints lines, and counts them if stdout has accepted them.
async fn emit(text: Vec<u8>, file: &mut Option<CursorFile>) -> Result<(), Failure> {
    let bytes = text.len();
    print(text).await?;
    if let Some(file) = file.as_mut().filter(|_| output::is_open()) {
        file.count(bytes);
    }
    Ok(())
}

/// Records a cursor that covers the lines so far, unless one of them could not be printed.
fn mark(cursor: &Cursor, file: &mut Option<CursorFile>) -> Result<(), Failure> {
    if let Some(file) = file.as_mut().filter(|_| output::is_open()) {
        file.add(cursor);
    }
    store(file)
}

/// Prints changes until stdout accepts no more.
async fn follow(changes: &mut Changes<Untyped>, lines: &Lines, file: &mut Option<CursorFile>) -> Result<(), Failure> {
    emit([lines.header(), lines.progress(changes.cursor())].concat(), file).await?;
    let mut progress_due = Instant::now() + QUIET_PROGRESS_INTERVAL;
    while output::is_open() {
        let limit =
            if file.as_ref().is_some_and(CursorFile::is_waiting) { READER_POLL_INTERVAL } else { Duration::MAX };
        let Ok(change) = timeout(limit, changes.next()).await else {
            store(file)?;
            continue;
        };
        let text = match change? {
            Change::Rows(rows) => lines.of("changed", &rows),
            Change::Deleted(_) => lines.of("deleted", &lines.keys.of(changes.keys())),
            Change::Unmatched(_) => lines.of("unmatched", &lines.keys.of(changes.keys())),
            Change::Reset(shards) => {
                // Once the reader has forgotten these shards, no earlier cursor is valid.
                mark(changes.cursor(), file)?;
                lines.reset(shards.ranges(), changes.cursor())
            }
            Change::Progress => {
                if changes.ends_copy() || Instant::now() >= progress_due {
                    let copied = if changes.ends_copy() { lines.copied() } else { Vec::new() };
                    emit([copied, lines.progress(changes.cursor())].concat(), file).await?;
                    mark(changes.cursor(), file)?;
                    progress_due = Instant::now() + QUIET_PROGRESS_INTERVAL;
                }
                continue;
            }
            Change::Behind(lacking) => {
                note(&format!("behind: {}. Its changes follow when it is back", printable(&lacking.to_string())));
                continue;
            }
        };
        progress_due = Instant::now();
        emit(text, file).await?;
        store(file)?;
    }
    Ok(())
}

/// Writes a line for each change.
struct Lines {
    format: Format,
    text: CsvText,
    has_bom: bool,
    has_cursors: bool,
    selection: Arc<Selection>,
    keys: KeyRows,
    names: TypeNames,
}

impl Lines {
    fn header(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.format == Format::Csv {
            if self.has_bom {
                out.extend(CSV_BOM);
            }
            out.extend(b"_change,_shards,");
            if self.has_cursors {
                out.extend(b"_cursor,");
            }
            self.selection.write_csv_header(&mut out);
        }
        out
    }

    fn of(&self, change: &str, rows: &Rows) -> Vec<u8> {
        let mut out = Vec::new();
        for i in 0..rows.len() {
            self.line(change, &rows.only(i), &mut out);
        }
        out
    }

    fn line(&self, change: &str, row: &Rows, out: &mut Vec<u8>) {
        let selection = row.selection();
        match self.format {
            Format::Table => {
                let values = selection.names().into_iter().zip(row.values(0, &self.names)).skip(KEYS.len());
                let values = values.map(|(name, value)| match value {
                    // In quotes, since it may have spaces.
                    Value::String(_) => format!("  {name}={}", printable(&value.to_string())),
                    other => format!("  {name}={}", cell(&other)),
                });
                out.extend(format!("{change:9}  {}{}\n", row.full_key(0), values.collect::<String>()).as_bytes());
            }
            Format::Csv => {
                out.extend(format!("{change},,").as_bytes());
                out.extend(self.has_cursors.then_some(b','));
                row.write_csv_with(self.text, &self.names, out);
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

    fn reset(&self, shards: &[Range<u32>], cursor: &Cursor) -> Vec<u8> {
        self.event("reset", Some(shards), Some(cursor))
    }

    fn copied(&self) -> Vec<u8> {
        self.event("copied", None, None)
    }

    fn progress(&self, cursor: &Cursor) -> Vec<u8> {
        if self.has_cursors { self.event("progress", None, Some(cursor)) } else { Vec::new() }
    }

    /// Writes a line that is about no single actor.
    fn event(&self, change: &str, shards: Option<&[Range<u32>]>, cursor: Option<&Cursor>) -> Vec<u8> {
        let cursor = cursor.filter(|_| self.has_cursors).map(Cursor::to_string);
        let listed = |between: &str| {
            let each = shards.unwrap_or_default().iter().map(|range| match range.len() {
                1 => range.start.to_string(),
                _ => format!("{}-{}", range.start, range.end - 1),
            });
            each.collect::<Vec<_>>().join(between)
        };
        match self.format {
            Format::Table => {
                let about = shards.map(|_| format!("shards {}: all their actors follow", listed(",")));
                let parts: Vec<String> = about.into_iter().chain(cursor).collect();
                format!("{}\n", format!("{change:9}  {}", parts.join("  ")).trim_end()).into()
            }
            Format::Csv => {
                let mut out = format!("{change},{}", listed(" "));
                if self.has_cursors {
                    out = format!("{out},{}", cursor.unwrap_or_default());
                }
                let mut out = out.into_bytes();
                self.end_csv(0, &mut out);
                out
            }
            Format::Jsonl => {
                let mut line = json!({"_change": change});
                if let Some(shards) = shards {
                    line["_shards"] = ranges_json(shards);
                }
                if let Some(cursor) = cursor {
                    line["_cursor"] = cursor.into();
                }
                format!("{line}\n").into()
            }
        }
    }

    /// Pads and terminates a line that contains this many of the selection's columns.
    fn end_csv(&self, columns: usize, out: &mut Vec<u8>) {
        out.extend(std::iter::repeat_n(b',', self.selection.names().len() - columns));
        out.push(b'\n');
    }
}
