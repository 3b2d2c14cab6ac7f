//! `actor list` and `actor count`.

use ringhold_actor::json::TypeNames;
use ringhold_actor::schema::Schema;
use ringhold_table::{CSV_BOM, CsvText, Rows, Selection};
use serde_json::json;

use super::args::{CountArgs, Format, ListArgs};
use super::cells::Aligned;
use super::scope::{IfLacking, Scope};
use super::waiting::print;
use super::{format, lacking_json, lacking_text, parse_columns, parse_filter, parse_order};
use crate::cli::Globals;
use crate::cli::connect;
use crate::cli::output::{self, Output, counted, number};
use crate::client::{Lacking, Snapshot};
use crate::config::secret::redacted;
use crate::exit::{self, Failure};
use ringhold_node::runtime::logs;

/// How many rows a table for people has without `--limit`.
const SHOWN: u64 = 100;
/// How many rows of a table for people are aligned before any is printed.
const ALIGNED_ROWS: usize = 4_096;

pub fn count(globals: &Globals, args: &CountArgs, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let scope = Scope::of(admin, args.which.tenant.as_deref()).await?;
        let (schema, filter) = (scope.schema(&args.which.type_name)?, args.which.only.filter.as_deref());
        parse_filter(filter, schema)?;
        let read = async |snapshot: &Snapshot| {
            let count = scope.table(snapshot, schema, filter).count().await?;
            Ok((count, snapshot.at_us(), snapshot.lacking().to_vec()))
        };
        let (count, at_us, lacking) = scope.read(if_lacking(args.partial), read).await?;
        let value = json!({
            "type": schema.name,
            "tenant": scope.tenant,
            "at_us": at_us,
            "count": count,
            "complete": lacking.is_empty(),
            "lacking": lacking_json(&lacking),
        });
        output.result(value, || format!("{count}\n"));
        Ok(end(&lacking))
    })
}

pub fn list(globals: &Globals, args: &ListArgs, output: Output) -> Result<u8, Failure> {
    let format = format(args.format, &args.csv, output)?;
    let for_people = format == Some(Format::Table);
    let (sort, limit) =
        (args.sort.as_deref().or(for_people.then_some("_key")), args.limit.or(for_people.then_some(SHOWN)));
    connect::run(globals, async |admin| {
        let scope = Scope::of(admin, args.which.tenant.as_deref()).await?;
        let (schema, filter) = (scope.schema(&args.which.type_name)?, args.which.only.filter.as_deref());
        parse_filter(filter, schema)?;
        sort.map(|sort| parse_order(sort, schema)).transpose()?;
        let columns = args.columns.as_deref().or(Selection::for_import(&schema.state).filter(|_| !for_people));
        let selection = parse_columns(columns, schema)?;
        let mut listing = Listing::new(format, &selection, args, scope.names());
        let read = async |snapshot: &Snapshot| {
            let mut table = scope.table(snapshot, schema, filter);
            if let Some(sort) = sort {
                table = table.sort(sort);
            }
            if let Some(limit) = limit {
                table = table.limit(limit);
            }
            if let Some(columns) = columns {
                table = table.columns(columns);
            }
            listing.begin(&selection, &scope, schema, snapshot);
            let mut batches = table.batches()?;
            while output::is_open()
                && let Some(rows) = batches.next().await?
            {
                listing.add(&rows).await?;
            }
            listing.end(args, batches.matched(), snapshot.lacking()).await?;
            Ok(snapshot.lacking().to_vec())
        };
        match scope.read(if_lacking(args.partial), read).await {
            Ok(lacking) => Ok(end(&lacking)),
            Err(failure) => listing.break_off(failure),
        }
    })
}

fn if_lacking(partial: bool) -> IfLacking {
    match partial {
        true => IfLacking::Read,
        false => IfLacking::Fail(
            "--partial shows the actors of the other devices; a longer --deadline waits for a \
                                  node",
        ),
    }
}

/// Reports the missing actors, if any, and returns the exit code.
fn end(lacking: &[Lacking]) -> u8 {
    if lacking.is_empty() {
        return exit::OK;
    }
    logs::last_words(&format!("the output is incomplete. It lacks the actors of:{}", lacking_text(lacking)));
    exit::FAILED
}

/// Prints rows as they arrive. Nothing is printed before the first rows or the end, so an early failure leaves stdout empty.
struct Listing {
    form: Form,
    names: TypeNames,
    /// The output that has not been printed yet.
    out: Vec<u8>,
    rows: u64,
    stdout: Stdout,
}

enum Form {
    Table(Aligned),
    Csv { text: CsvText, has_bom: bool },
    JsonLines,
    Json,
}

#[derive(PartialEq, Eq)]
enum Stdout {
    Empty,
    /// A write is waiting for the reader.
    Printing,
    Printed,
}

impl Listing {
    fn new(format: Option<Format>, selection: &Selection, args: &ListArgs, names: TypeNames) -> Listing {
        let form = match format {
            Some(Format::Table) => Form::Table(Aligned::new(&selection.names(), args.columns.is_some())),
            Some(Format::Csv) => Form::Csv { text: args.csv.text(), has_bom: args.csv.bom },
            Some(Format::Jsonl) => Form::JsonLines,
            None => Form::Json,
        };
        Listing { form, names, out: Vec::new(), rows: 0, stdout: Stdout::Empty }
    }

    fn begin(&mut self, selection: &Selection, scope: &Scope<'_>, schema: &Schema, snapshot: &Snapshot) {
        match self.form {
            Form::Csv { has_bom, .. } => {
                if has_bom {
                    self.out.extend(CSV_BOM);
                }
                selection.write_csv_header(&mut self.out);
            }
            Form::Json => {
                let head = json!({"type": schema.name, "tenant": scope.tenant, "at_us": snapshot.at_us()}).to_string();
                self.out.extend(format!("{},\"actors\":[", &head[..head.len() - 1]).as_bytes());
            }
            Form::Table(_) | Form::JsonLines => {}
        }
    }

    async fn add(&mut self, rows: &Rows) -> Result<(), Failure> {
        match &mut self.form {
            Form::Table(table) => {
                table.add(rows, &self.names);
                if table.waiting() >= ALIGNED_ROWS {
                    table.write(&mut self.out);
                }
            }
            Form::Csv { text, .. } => rows.write_csv_with(*text, &self.names, &mut self.out),
            Form::JsonLines => rows.write_json_lines(&self.names, &mut self.out),
            Form::Json => {
                let mut lines = Vec::new();
                rows.write_json_lines(&self.names, &mut lines);
                for (at, line) in (self.rows..).zip(lines.split(|byte| *byte == b'\n').take(rows.len())) {
                    self.out.extend((at > 0).then_some(b','));
                    self.out.extend(line);
                }
            }
        }
        self.rows += rows.len() as u64;
        self.flush().await
    }

    /// `matched` is how many actors match whatever the limit, if that is known.
    async fn end(&mut self, args: &ListArgs, matched: Option<u64>, lacking: &[Lacking]) -> Result<(), Failure> {
        let matched = matched.or(args.limit.is_none_or(|limit| self.rows < limit).then_some(self.rows));
        let part = if lacking.is_empty() { "" } else { " on the devices that can be read" };
        let last = match (&mut self.form, matched) {
            (Form::Table(_), _) if self.rows == 0 => {
                let verb = if args.which.only.filter.is_some() { "matches" } else { "exists" };
                format!("no actor of `{}` {verb}{part}\n", args.which.type_name)
            }
            (Form::Table(table), matched) => {
                table.write(&mut self.out);
                let more = if args.limit.is_none() { ": --limit shows more, --format csv all" } else { "" };
                let all = matched.filter(|all| *all > self.rows);
                all.map(|all| format!("the first {} of {}{part}{more}\n", number(self.rows), counted(all, "actor")))
                    .unwrap_or_default()
            }
            (Form::Json, _) => {
                let rest =
                    json!({"matching": matched, "complete": lacking.is_empty(), "lacking": lacking_json(lacking)});
                format!("],{}\n", &rest.to_string()[1..])
            }
            (Form::Csv { .. } | Form::JsonLines, _) => String::new(),
        };
        self.out.extend(last.as_bytes());
        self.flush().await
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        if !self.out.is_empty() {
            self.stdout = Stdout::Printing;
            print(std::mem::take(&mut self.out)).await?;
            self.stdout = Stdout::Printed;
        }
        Ok(())
    }

    /// Finishes the command after a failure. JSON that has begun gets the error as its last field, so that it stays one
    /// value.
    fn break_off(self, failure: Failure) -> Result<u8, Failure> {
        if self.stdout == Stdout::Empty {
            return Err(failure);
        }
        let failure = failure.and("the output is incomplete");
        if matches!(self.form, Form::Json) && self.stdout == Stdout::Printed {
            output::print(&format!("],\"complete\":false,\"error\":{}}}\n", output::error_json(&failure)));
        }
        logs::last_words(&redacted(&failure.message));
        Ok(failure.code)
    }
}
