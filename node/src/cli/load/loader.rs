//! Turns the records of a file into keys and encoded values, and reports every mistake with its line and column.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use ringhold_kernels::id::Key;
use ringhold_kernels::json;
use ringhold_kernels::schema::Type;
use ringhold_table::CsvText;
use serde_json::json;

use super::args::FileArgs;
use super::columns::{Binding, Target, folded};
use super::input::{Cell, Input, Place, Problem, Record};
use super::number::{Mark, Number};
use super::objects;
use super::table::Header;
use super::value::{Style, scalar_of};
use crate::cli::exit::Failure;
use crate::cli::output::{counted, printable};
use crate::client::Code;

/// How many mistakes an error describes.
const PROBLEMS_SHOWN_MAX: usize = 10;
/// A last row with one of these keys is most likely the sum of a spreadsheet.
const TOTALS: [&str; 7] = ["total", "totals", "grandtotal", "subtotal", "sum", "summe", "gesamt"];

/// A file whose columns are known.
pub struct Loader {
    pub input: Input,
    target: Target,
    args: FileArgs,
    /// `None` for JSON, where each object names its columns.
    header: Option<Header>,
    style: Style,
}

/// A row as a message or a state.
pub struct Encoded {
    pub place: Place,
    pub key: Key,
    pub handled: u64,
    pub faults: u32,
    pub bytes: Vec<u8>,
}

/// The result of checking a file.
pub struct Checked {
    pub rows: u64,
    /// Lines for the user about the parts of the file and the fields that are left out.
    pub notes: Vec<String>,
}

impl Loader {
    /// Finds the header and the decimal separator.
    pub fn new(input: Input, target: Target, args: FileArgs) -> Result<Loader, Failure> {
        target.check(&args).map_err(Failure::usage)?;
        let text = if args.no_escape { CsvText::Unchanged } else { CsvText::Escaped };
        let style = Style { text, mark: args.decimal, prefers_point: true };
        let mut loader = Loader { input, target, args, header: None, style };
        if !loader.input.is_json {
            loader.read_header().map_err(|problem| loader.failure(&[problem], 1))?;
        }
        Ok(loader)
    }

    fn read_header(&mut self) -> Result<(), Problem> {
        let header = Header::find(&self.input.text, |columns| self.target.matches(columns, &self.args))?;
        let binding = self.target.bind(&header.columns, &self.args).map_err(|why| header.place.problem(why))?;
        if self.style.mark.is_none() {
            let [point, comma] = self.marks_shown(&header, &binding)?;
            self.style.mark = (point != comma).then_some(if point { Mark::Point } else { Mark::Comma });
            self.style.prefers_point = header.delimiter == b',' && !comma;
        }
        self.header = Some(header);
        Ok(())
    }

    /// Returns whether some number needs a decimal point, and whether some number needs a decimal comma.
    fn marks_shown(&self, header: &Header, binding: &Binding) -> Result<[bool; 2], Problem> {
        let numeric = binding.fields.iter().filter(|bound| scalar_of(&bound.ty).is_some());
        let (columns, mut shown): (Vec<usize>, _) = (numeric.map(|bound| bound.column).collect(), [false; 2]);
        header.each(&self.input.text, &mut |record| {
            let Ok(cells) = record.cells else { return ControlFlow::Continue(()) };
            for column in &columns {
                if let Cell::Csv { text, .. } = &cells[*column]
                    && text.contains(['.', ','])
                    && let Ok(Number { shows: Some(mark), .. }) = Number::parse(self.style.text.read(text).trim(), None)
                {
                    shown[usize::from(mark == Mark::Comma)] = true;
                }
            }
            ControlFlow::Continue(())
        })?;
        Ok(shown)
    }

    /// Checks every row. `progress` receives the number of bytes that are done.
    pub fn check(&self, progress: &mut dyn FnMut(u64)) -> Result<Checked, Failure> {
        let (mut problems, mut problem_count, mut rows) = (Vec::new(), 0u64, 0u64);
        let mut report = |problem: Problem| {
            problem_count += 1;
            if problems.len() < PROBLEMS_SHOWN_MAX {
                problems.push(problem);
            }
        };
        // A message may go to one actor many times, but two states for one actor contradict each other.
        let (mut seen, mut repeated) = (HashMap::<u64, Place>::new(), 0);
        let read = self.each(&mut |row| {
            rows += 1;
            match row {
                Ok(row) => {
                    progress(row.place.offset as u64);
                    if let Some(earlier) =
                        self.target.tag.is_none().then(|| seen.insert(row.key.0, row.place)).flatten()
                    {
                        // Counting lines reads the file, so do it only for the mistakes that may be shown.
                        repeated += 1;
                        let earlier = (repeated <= PROBLEMS_SHOWN_MAX).then(|| self.input.describe(earlier));
                        let earlier = earlier.unwrap_or_default();
                        report(row.place.problem(format!("{earlier} is for the same actor: keep one of the rows")));
                    }
                }
                Err(problem) => report(problem),
            }
            ControlFlow::Continue(())
        });
        let notes = read.unwrap_or_else(|problem| {
            report(problem);
            Vec::new()
        });
        if problem_count > 0 { Err(self.failure(&problems, problem_count)) } else { Ok(Checked { rows, notes }) }
    }

    /// Encodes the rows of a file that has been checked.
    pub fn encode(&self, visit: &mut dyn FnMut(Encoded) -> ControlFlow<()>) -> Result<(), Failure> {
        let read = self.each(&mut |row| row.map_or(ControlFlow::Break(()), &mut *visit));
        read.map(drop).map_err(|problem| self.failure(&[problem], 1))
    }

    /// Visits each row or its first mistake. Returns the notes, or a mistake that concerns more than a row.
    fn each(&self, visit: &mut dyn FnMut(Result<Encoded, Problem>) -> ControlFlow<()>) -> Result<Vec<String>, Problem> {
        let mut reading = Reading { loader: self, binding: None, missing: None, unused: BTreeSet::new(), total: None };
        let mut encode = |record: Record<'_>| visit(reading.encode(record));
        match &self.header {
            Some(header) => header.each(&self.input.text, &mut encode)?,
            None => objects::each(&self.input.text, &mut encode)?,
        }
        if let Some(place) = reading.total {
            return Err(place.problem("the last row looks like a total: delete it or, if it is an actor, move it up"));
        }
        let mut notes = Vec::new();
        let above = self.header.as_ref().filter(|header| !self.input.text[..header.place.offset].trim().is_empty());
        if let Some(header) = above {
            notes.push(format!("skipped the lines above the header in {}", self.input.describe(header.place)));
        }
        if !reading.unused.is_empty() {
            notes.push(format!("columns that are not read: {}", Vec::from_iter(reading.unused).join(", ")));
        }
        if let Some(missing) = reading.missing.filter(|missing| !missing.is_empty()) {
            notes.push(format!("fields without a column, which become zero or empty: {}", missing.join(", ")));
        }
        Ok(notes.iter().map(|note| printable(note)).collect())
    }

    /// Describes the first mistakes of `count`.
    fn failure(&self, problems: &[Problem], count: u64) -> Failure {
        let mut text = format!("cannot load {}, and nothing was changed:", self.input.name);
        let mut details = Vec::new();
        for Problem { place, column, why } in problems {
            let in_column = column.as_ref().map(|name| format!(", column `{name}`")).unwrap_or_default();
            text += &format!("\n  {}", printable(&format!("{}{in_column}: {why}", self.input.describe(*place))));
            details
                .push(json!({"line": self.input.line(*place), "item": place.item, "column": column, "message": why}));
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
    /// The binding of the last record.
    binding: Option<Binding>,
    /// The fields that the first record lacks.
    missing: Option<Vec<String>>,
    unused: BTreeSet<String>,
    /// The place of the last row, if it looks like a total.
    total: Option<Place>,
}

impl Reading<'_> {
    fn encode(&mut self, Record { place, columns, cells }: Record<'_>) -> Result<Encoded, Problem> {
        let Loader { target, style, .. } = self.loader;
        self.total = None;
        let cells = cells.map_err(|why| place.problem(why))?;
        let binding = match self.binding.take().filter(|binding| binding.columns == columns) {
            Some(binding) => binding,
            None => self.bind(columns).map_err(|why| place.problem(why))?,
        };
        let binding = &*self.binding.insert(binding);
        let wrong = |column: usize, why: String| Problem { place, column: Some(columns[column].clone()), why };
        let bytes_of = |column: usize, ty: &Type| {
            let value = style.value(&cells[column], ty).map_err(|why| wrong(column, why))?;
            json::to_bytes(ty, &value, &target.names).map_err(|error| wrong(column, error.to_string()))
        };

        let (key_cell, key_column) = (&cells[binding.key], columns[binding.key].as_str());
        if let Cell::Csv { text, .. } = key_cell
            && !key_column.starts_with('_')
            && TOTALS.contains(&folded(text).as_str())
        {
            self.total = Some(place);
        }
        let key = style.key(key_cell, target.key_type, key_column == "_key").map_err(|why| wrong(binding.key, why))?;
        let mut bytes = vec![0; target.ty.size()];
        if let Some(tag) = target.tag {
            bytes[..4].copy_from_slice(&tag.to_le_bytes());
        }
        for bound in &binding.fields {
            bytes[bound.offset..][..bound.ty.size()].copy_from_slice(&bytes_of(bound.column, &bound.ty)?);
        }
        key.write(&target.ty, &mut bytes);
        let count = |column: Option<usize>| -> Result<u64, Problem> {
            let Some(column) = column else { return Ok(0) };
            Ok(u64::from_le_bytes(bytes_of(column, &Type::U64)?.try_into().expect("a u64 has eight bytes")))
        };
        let (handled, faults) = (count(binding.handled)?, count(binding.faults)?);
        Ok(Encoded { place, key: key.key, handled, faults: u32::try_from(faults).unwrap_or(u32::MAX), bytes })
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
        self.unused.extend(binding.unused.iter().cloned());
        Ok(binding)
    }
}
