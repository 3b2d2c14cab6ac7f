//! Turns the records of a file into keys and encoded values, and reports every mistake with its line and column.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use ringhold_actor::id::{Form, Key};
use ringhold_actor::json;
use ringhold_actor::message::VALUE_BYTES_MAX;
use ringhold_actor::registry::STATE_BYTES_MAX;
use ringhold_actor::schema::Out;
use ringhold_actor::schema::Type;
use ringhold_actor::schema::packed::payload;
use ringhold_actor::suggest::excerpt;
use serde_json::{Value, json};

use super::columns::{Binding, LISTED_MAX, Target, folded};
use super::input::{CELL_BYTES_MAX, Cell, Input, LINE_BYTES_MAX, Place, Problem, Record, TEXT_BYTES_PER_BYTE};
use super::options::FileArgs;
use super::survey::{Formats, Slot, Survey};
use super::table::{Repeats, Table};
use super::value::{Style, is_text};
use super::{header, keys, objects};
use crate::client::Code;
use crate::client::text::{counted, number};
use crate::columns::printable;
use crate::exit::Failure;

/// How many mistakes an error describes.
pub const PROBLEMS_SHOWN_MAX: usize = 10;
/// A last row with one of these keys is most likely the sum of a spreadsheet.
const TOTALS: [&str; 7] = ["total", "totals", "grandtotal", "subtotal", "sum", "summe", "gesamt"];

/// A file whose columns are known.
pub struct Loader {
    pub input: Input,
    target: Target,
    args: FileArgs,
    /// `None` for JSON, where each object names its columns.
    table: Option<Table>,
    /// The offset after `--skip-lines`.
    start: usize,
    /// The conventions of the whole file, and those of each column.
    style: Style,
    formats: Formats,
}

/// A row as a message or a state.
#[derive(Clone, Copy)]
pub struct Encoded<'a> {
    pub place: Place,
    pub key: Key,
    pub form: Form,
    pub handled: u64,
    pub faults: u32,
    pub bytes: &'a [u8],
}

/// The result of checking a file.
pub struct Checked {
    pub rows: u64,
    /// Lines for the user about the parts of the file and the fields that are left out.
    pub notes: Vec<String>,
}

impl Loader {
    /// Finds the header, and the format of each column. `progress` receives the number of bytes that are done.
    pub fn new(input: Input, target: Target, args: FileArgs, progress: &mut dyn FnMut(u64)) -> Result<Loader, Failure> {
        target.check(&args).map_err(Failure::usage)?;
        let is_json = args.is_json(&input);
        if is_json && !args.header.is_empty() {
            return Err(Failure::usage("--header is not for JSON: rename fields with --column, or add --format csv"));
        }
        let start = input.after_lines(args.skip_lines.unwrap_or(0));
        let start = start.ok_or_else(|| Failure::usage(format!("--skip-lines skips all of {}", input.name)))?;
        let style = Style::new(&args, None, false);
        let mut loader = Loader { input, target, args, table: None, start, style, formats: Formats::default() };
        if !is_json {
            loader.read_header().map_err(|problem| loader.failure(&[problem], 1))?;
        }
        loader.formats = loader
            .survey(progress)
            .map_err(|all| loader.failure(&all[..all.len().min(PROBLEMS_SHOWN_MAX)], all.len() as u64))?;
        Ok(loader)
    }

    fn read_header(&mut self) -> Result<(), Problem> {
        let Loader { input, target, args, .. } = &*self;
        let mut table = header::find(&input.text, self.start, args, self.line_bytes_max(), &|columns| {
            target.matches(columns, args)
        })?;
        let binding = target.bind(&table.columns, args).map_err(|why| table.place.problem(why))?;
        if table.has_header || args.skip_lines.is_none() {
            let is_invalid_row = binding.fields.iter().any(|bound| !is_text(bound.ty.without_option()));
            table.repeats = Some(Repeats { key: table.columns[binding.key].clone(), is_invalid_row });
        }
        self.style = Style::new(args, Some(&table), binding.is_listing());
        self.table = Some(table);
        Ok(())
    }

    fn line_bytes_max(&self) -> usize {
        LINE_BYTES_MAX.max(text_bytes_max(&self.target.ty))
    }

    /// Decides the formats from the rows that can be read. [`Loader::check`] reports the others.
    fn survey(&self, progress: &mut dyn FnMut(u64)) -> Result<Formats, Vec<Problem>> {
        let (mut survey, mut reading) = (Survey::new(&self.style, self.target.key_type), Reading::new(self));
        let read = self.records(&mut |record| {
            let place = record.place;
            progress(place.offset as u64);
            if let Ok((binding, cells)) = reading.cells(record) {
                survey.observe(place, binding, &cells);
            }
            ControlFlow::Continue(())
        });
        read.map_err(|problem| vec![problem])?;
        if let Some(place) = reading.total {
            return Err(vec![
                place.problem("the last row looks like a total: delete it or, if it is an actor, move it up"),
            ]);
        }
        survey.decide(&self.input)
    }

    /// Checks every row. `progress` receives the number of bytes that are done.
    pub fn check(&self, progress: &mut dyn FnMut(u64)) -> Result<Checked, Failure> {
        let (mut problems, mut problem_count, mut rows, mut keys) = (Vec::new(), 0u64, 0u64, Vec::new());
        let notes = self.each(&mut |row| {
            rows += 1;
            match row {
                Ok(row) => {
                    progress(row.place.offset as u64);
                    // A message may go to one actor many times, but two states for one actor contradict each other.
                    keys.extend(self.target.tag.is_none().then_some(row.key));
                }
                Err(problem) => {
                    problem_count += 1;
                    problems.extend((problems.len() < PROBLEMS_SHOWN_MAX).then_some(problem));
                }
            }
            ControlFlow::Continue(())
        })?;
        problem_count += self.find_repeated(keys, &mut problems)?;
        problems.sort_by_key(|problem| problem.place.offset);
        problems.truncate(PROBLEMS_SHOWN_MAX);
        if problem_count > 0 { Err(self.failure(&problems, problem_count)) } else { Ok(Checked { rows, notes }) }
    }

    /// Counts the rows whose key an earlier row has, and describes some. A map of all keys would be larger than the file.
    fn find_repeated(&self, mut keys: Vec<Key>, problems: &mut Vec<Problem>) -> Result<u64, Failure> {
        keys.sort_unstable();
        let runs = || keys.chunk_by(Key::eq).filter(|run| run.len() > 1);
        let mut shown: BTreeMap<Key, Option<Place>> =
            runs().take(PROBLEMS_SHOWN_MAX).map(|run| (run[0], None)).collect();
        self.each(&mut |row| {
            if let Ok(Encoded { key, place, .. }) = row
                && let Some(earlier) = shown.get_mut(&key).and_then(|first| first.replace(place))
            {
                shown.remove(&key);
                let earlier = self.input.describe(earlier);
                let why =
                    format!("{earlier} is for the same actor, or its key has the same 64 bits: keep one of the rows");
                problems.push(place.problem(why));
            }
            if shown.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok(runs().map(|run| run.len() as u64 - 1).sum())
    }

    /// Encodes the rows of a file that has been checked.
    pub fn encode(&self, visit: &mut dyn FnMut(Encoded<'_>) -> ControlFlow<()>) -> Result<(), Failure> {
        self.each(&mut |row| visit(row.expect("the rows have been checked"))).map(drop)
    }

    /// Finds these rows, counted from 0, in a file that has been checked.
    pub fn places(&self, rows: &[u64]) -> BTreeMap<u64, Place> {
        let (mut places, mut row, last) = (BTreeMap::new(), 0, rows.iter().max().copied().unwrap_or(0));
        let _ = self.records(&mut |record| {
            places.extend(rows.contains(&row).then_some((row, record.place)));
            row += 1;
            if row > last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        places
    }

    /// Visits the records. Returns the number of repeated headers, or a mistake that concerns more than a row.
    fn records(&self, visit: &mut dyn FnMut(Record<'_>) -> ControlFlow<()>) -> Result<u64, Problem> {
        match &self.table {
            Some(table) => table.each(&self.input.text, visit),
            None => objects::each(&self.input.text, self.start, self.line_bytes_max(), visit).map(|()| 0),
        }
    }

    /// Visits each row or its first mistake. Returns the notes.
    fn each(
        &self,
        visit: &mut dyn FnMut(Result<Encoded<'_>, Problem>) -> ControlFlow<()>,
    ) -> Result<Vec<String>, Failure> {
        let (mut reading, mut notes) = (Reading::new(self), self.formats.notes.clone());
        let mut bytes = Vec::new();
        let repeated = self
            .records(&mut |record| visit(reading.encode(record, &mut bytes)))
            .map_err(|problem| self.failure(&[problem], 1))?;
        if let Some(Table { place, dialect, .. }) = &self.table {
            if !self.input.text[self.start..place.offset].trim().is_empty() {
                notes.push(format!("skipped the lines above the header in {}", self.input.describe(*place)));
            }
            if dialect.is_postgres && self.args.format.is_none() {
                notes.push("the file is read in PostgreSQL's text format; --format changes that".into());
            }
        }
        if repeated > 0 {
            notes.push(format!("skipped {} of the header", counted(repeated, "repetition")));
        }
        if !reading.unused.is_empty() {
            let more = if reading.unused.len() > LISTED_MAX { ", …" } else { "" };
            let listed: Vec<_> = reading.unused.into_iter().take(LISTED_MAX).collect();
            notes.push(format!("columns that are not read: {}{more}", listed.join(", ")));
        }
        if let Some(missing) = reading.missing.filter(|missing| !missing.is_empty()) {
            notes.push(format!("fields without a column, which start as in a new actor: {}", missing.join(", ")));
        }
        Ok(notes.iter().map(|note| printable(note)).collect())
    }

    pub fn problem_json(&self, Problem { place, column, why }: &Problem) -> Value {
        json!({"line": self.input.line(*place), "item": place.item, "column": column, "message": why})
    }

    /// Describes the first mistakes of `count`.
    fn failure(&self, problems: &[Problem], count: u64) -> Failure {
        let mut text = format!("cannot load {}, and nothing was changed:", self.input.name);
        let details: Vec<_> = problems.iter().map(|problem| self.problem_json(problem)).collect();
        for Problem { place, column, why } in problems {
            let in_column = column.as_ref().map(|name| format!(", column `{name}`")).unwrap_or_default();
            text += &format!("\n  {}", printable(&format!("{}{in_column}: {why}", self.input.describe(*place))));
        }
        if count > problems.len() as u64 {
            text += &format!("\n  and {}", counted(count - problems.len() as u64, "more mistake"));
        }
        let details = Some(json!({"problems": details, "problem_count": count}));
        Failure { details, ..Failure::coded(Code::InvalidArgument, text) }
    }
}

/// The state of one pass over the records.
struct Reading<'a> {
    loader: &'a Loader,
    initial: Vec<u8>,
    /// The binding of the last record.
    binding: Option<Binding>,
    /// The fields that the first record lacks.
    missing: Option<Vec<String>>,
    unused: BTreeSet<String>,
    /// The place of the last row, if it looks like a total.
    total: Option<Place>,
}

impl<'a> Reading<'a> {
    fn new(loader: &'a Loader) -> Reading<'a> {
        Reading {
            loader,
            initial: loader.target.initial(),
            binding: None,
            missing: None,
            unused: BTreeSet::new(),
            total: None,
        }
    }

    /// Matches the cells of a record with the fields, and checks their lengths.
    fn cells<'c>(
        &mut self,
        Record { place, columns, cells }: Record<'c>,
    ) -> Result<(&Binding, Vec<Cell<'c>>), Problem> {
        self.total = None;
        let cells = cells.map_err(|why| place.problem(why))?;
        let binding =
            match self.binding.take().filter(|binding| self.loader.table.is_some() || binding.columns == columns) {
                Some(binding) => binding,
                None => self.bind(columns).map_err(|why| place.problem(why))?,
            };
        let binding = &*self.binding.insert(binding);
        for (column, cell) in cells.iter().enumerate().filter(|(_, cell)| cell.as_str().len() > CELL_BYTES_MAX) {
            let field = binding.fields.iter().find(|bound| bound.column == column);
            let is_read =
                field.is_some() || [Some(binding.key), binding.handled, binding.faults].contains(&Some(column));
            let limit = CELL_BYTES_MAX.max(field.map_or(0, |bound| text_bytes_max(&bound.ty)));
            if is_read && cell.as_str().len() > limit {
                let why = format!("the cell exceeds the limit of {} bytes", number(limit as u64));
                return Err(Problem { place, column: Some(excerpt(&columns[column]).into()), why });
            }
        }
        if let Cell::Csv { text, .. } = &cells[binding.key]
            && !columns[binding.key].starts_with('_')
            && !text.contains(|c: char| c.is_ascii_digit())
            && TOTALS.contains(&folded(text).as_str())
        {
            self.total = Some(place);
        }
        Ok((binding, cells))
    }

    /// Encodes a record into `bytes`.
    fn encode<'b>(&mut self, record: Record<'_>, bytes: &'b mut Vec<u8>) -> Result<Encoded<'b>, Problem> {
        let Loader { target, style, formats, .. } = self.loader;
        let Record { place, columns, .. } = record;
        bytes.clone_from(&self.initial);
        let (binding, cells) = self.cells(record)?;
        let style_of = |slot: Slot| formats.styles.get(&slot).unwrap_or(style);
        let wrong = |column: usize, why: String| Problem { place, column: Some(excerpt(&columns[column]).into()), why };
        let write = |column: usize, ty: &Type, style: &Style, zeros: &mut Out<'_>| {
            let value = style.value(&cells[column], ty).map_err(|why| wrong(column, why))?;
            json::write_bytes(ty, &value, &target.names, zeros).map_err(|error| wrong(column, error.to_string()))
        };

        let (cell, column) = (&cells[binding.key], &columns[binding.key]);
        let key = if binding.has_listed_keys() {
            let [name, form] = [binding.name, binding.form].map(|column| column.map(|column| &cells[column]));
            keys::Listed { name, form }.read(cell, column, target.key_type, style_of(None))
        } else {
            keys::read(cell, column, target.key_type, style_of(None))
        };
        let key = key.map_err(|why| wrong(binding.key, why))?;
        for bound in &binding.fields {
            let style = style_of(Some(bound.offset));
            if !(bound.has_default && style.is_blank(&cells[bound.column], &bound.ty)) {
                bytes[bound.offset..][..bound.ty.size()].fill(0);
                write(bound.column, &bound.ty, style, &mut Out::new(bytes).at(bound.offset))?;
            }
        }
        key.write(&target.ty, bytes);
        if target.tag.is_some()
            && bytes.len() > VALUE_BYTES_MAX / 2
            && let packed = payload::pack(&target.ty, bytes).len()
            && packed > VALUE_BYTES_MAX
        {
            return Err(place.problem(format!("the message has {packed} bytes, and the limit is {VALUE_BYTES_MAX}")));
        }
        let count = |column: Option<usize>| -> Result<u64, Problem> {
            let Some(column) = column else { return Ok(0) };
            let mut word = vec![0; 8];
            write(column, &Type::U64, style, &mut Out::new(&mut word))?;
            Ok(u64::from_le_bytes(*word.first_chunk().expect("it has eight bytes")))
        };
        let (handled, faults) = (count(binding.handled)?, count(binding.faults)?);
        if let Some(column) = binding.handled.filter(|_| handled > Form::COUNT_MAX) {
            return Err(wrong(column, format!("{handled} is more messages than an actor can have handled")));
        }
        Ok(Encoded {
            place,
            key: key.key,
            form: key.form(),
            handled,
            faults: u32::try_from(faults).unwrap_or(u32::MAX),
            bytes,
        })
    }

    fn bind(&mut self, columns: &[String]) -> Result<Binding, String> {
        let binding = self.loader.target.bind(columns, &self.loader.args)?;
        // A field that only some objects have was more likely lost than meant to be zero.
        let first = &*self.missing.get_or_insert_with(|| binding.missing.clone());
        let differs = |name: &&String| first.contains(name) != binding.missing.contains(name);
        if let Some(name) = first.iter().chain(&binding.missing).find(differs) {
            return Err(format!(
                "only one of this object and the first has `{name}`: give all objects the same fields"
            ));
        }
        if self.unused.len() <= LISTED_MAX {
            self.unused.extend(binding.unused.iter().cloned());
        }
        Ok(binding)
    }
}

/// Returns the limit on the text of a large value.
fn text_bytes_max(of: &Type) -> usize {
    if of.grows() { 4 * STATE_BYTES_MAX } else { of.size() * TEXT_BYTES_PER_BYTE }
}
