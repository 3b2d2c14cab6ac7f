//! Decides the format of each column from all of its cells. If the cells contradict each other, an option must settle it.

use std::collections::BTreeMap;

use ringhold_actor::id::KeyType;
use ringhold_actor::schema::Shape;
use ringhold_actor::suggest::excerpt;
use ringhold_actor::time::Kind;

use super::columns::Binding;
use super::decimal::Decimals;
use super::input::{Cell, Input, Place, Problem};
use super::keys::KeyCells;
use super::options::KeyFormat;
use super::table::is_numeric;
use super::value::{Style, is_text, null_word};

/// The cells of one kind in a column: their number, and the first.
#[derive(Clone, Default)]
pub struct Tally {
    pub count: u64,
    pub place: Place,
    pub text: String,
}

impl Tally {
    pub fn add(&mut self, place: Place, text: &str) {
        if self.count == 0 {
            (self.place, self.text) = (place, excerpt(text).into());
        }
        self.count += 1;
    }

    pub fn merge(&mut self, other: &Tally) {
        if self.count == 0 { self.clone_from(other) } else { self.count += other.count }
    }

    pub fn any(&self) -> bool {
        self.count > 0
    }

    /// Reports a problem of the first cell. `why` follows its text.
    pub fn problem(&self, why: String) -> Problem {
        self.place.problem(format!("`{}` {why}", self.text))
    }

    /// Names the first cell in the problem of another.
    pub fn cited(&self, input: &Input) -> String {
        format!("`{}` in {}", self.text, input.describe(self.place))
    }
}

/// Identifies a column: the offset of its field, or `None` for the keys. JSON objects may differ in their order of columns.
pub type Slot = Option<usize>;

/// The observations of one pass over a file.
pub struct Survey<'a> {
    /// The conventions that the options and the header give.
    base: &'a Style,
    key_type: KeyType,
    columns: BTreeMap<Slot, Column>,
    keys: KeyCells,
    /// The words that mean null in fields which cannot store text.
    nulls: BTreeMap<&'static str, Tally>,
}

#[derive(Default)]
struct Column {
    name: String,
    is_float: bool,
    decimals: Decimals,
    /// In a column of text: the unquoted words that programs write for null, and whether other text is unquoted too.
    null_words: BTreeMap<&'static str, Tally>,
    has_unquoted_text: bool,
    backslashes: Tally,
}

/// The result of a survey.
#[derive(Default)]
pub struct Formats {
    pub styles: BTreeMap<Slot, Style>,
    pub notes: Vec<String>,
}

impl<'a> Survey<'a> {
    pub fn new(base: &'a Style, key_type: KeyType) -> Survey<'a> {
        Survey { base, key_type, columns: BTreeMap::new(), keys: KeyCells::default(), nulls: BTreeMap::new() }
    }

    pub fn observe(&mut self, place: Place, binding: &Binding, cells: &[Cell<'_>]) {
        let fields =
            binding.fields.iter().map(|bound| (Some(bound.offset), bound.column, Some(bound.ty.without_option())));
        for (slot, at, ty) in fields.chain([(None, binding.key, None)]) {
            let new = || Column { name: excerpt(&binding.columns[at]).into(), ..Column::default() };
            let (column, cell) = (self.columns.entry(slot).or_insert_with(new), &cells[at]);
            let is_text = ty.is_none_or(is_text);
            if self.base.is_null(cell, is_text) {
                continue;
            }
            if ty.is_none() && !binding.has_listed_keys() {
                self.keys.observe(place, cell, self.base);
            }
            let Some(text) = self.base.text(cell) else { continue };
            if self.base.may_be_postgres && text.contains('\\') {
                column.backslashes.add(place, text);
            }
            if matches!(cell, Cell::Csv { is_quoted: false, .. }) {
                match (null_word(text, ty), is_text) {
                    (Some(word), true) => column.null_words.entry(word).or_default().add(place, text),
                    (Some(word), false) => self.nulls.entry(word).or_default().add(place, text),
                    (None, true) => column.has_unquoted_text = column.has_unquoted_text || !is_numeric(text),
                    (None, false) => {}
                }
            }
            match ty.map(|ty| ty.shape()) {
                Some(Shape::Scalar(scalar)) => column.is_float = scalar.is_float(),
                Some(Shape::Time(Kind::Timestamp | Kind::Duration) | Shape::Decimal) => column.is_float = true,
                Some(_) => continue,
                None => {}
            }
            column.decimals.observe(place, text.trim());
        }
    }

    /// Returns the style of each column, or a problem for each column that has none.
    pub fn decide(&self, input: &Input) -> Result<Formats, Vec<Problem>> {
        let (mut formats, mut problems, mut file) = (Formats::default(), Vec::new(), Decimals::default());
        self.columns.range(Some(0)..).for_each(|(_, column)| file.merge(&column.decimals));
        for (slot, column) in &self.columns {
            let mut notes = Vec::new();
            match self.style(*slot, column, &file, input, &mut notes) {
                Ok(style) => _ = formats.styles.insert(*slot, style),
                Err(problem) => problems.push(Problem { column: Some(column.name.clone()), ..problem }),
            }
            formats.notes.extend(notes.iter().map(|note| format!("column `{}`: {note}", column.name)));
        }
        if problems.is_empty() { Ok(formats) } else { Err(problems) }
    }

    fn style(
        &self,
        slot: Slot,
        column: &Column,
        file: &Decimals,
        input: &Input,
        notes: &mut Vec<String>,
    ) -> Result<Style, Problem> {
        let mut style = self.base.clone();
        if column.backslashes.any() {
            return Err(column
                .backslashes
                .problem("has a backslash, which may be an escape: add --format postgres or --format csv".into()));
        }
        for (word, cells) in column.null_words.iter().filter(|_| self.base.guesses_nulls) {
            if cells.text == "NA" && style.is_from_r && !column.has_unquoted_text {
                style.nulls.push(cells.text.clone());
            } else if let Some(null) = self.nulls.get(word) {
                let (null, word) = (null.cited(input), &cells.text);
                return Err(cells
                    .problem(format!("may be text, or null like {null}: add --null '{word}', or --null '' for text")));
            } else {
                notes.push(format!("{} is read as text; --null changes that", cells.cited(input)));
            }
        }
        if slot.is_none() {
            style.keys = if style.keys.is_some() { style.keys } else { self.keys.decide(self.key_type, input)? };
            if style.keys != Some(KeyFormat::Number) {
                return Ok(style);
            }
            style.mark = style.mark.or(column.decimals.of_grouped_ids().filter(|_| style.prefers_point));
        }
        if style.mark.is_none() {
            style.mark = column.decimals.decide(file, column.is_float, style.prefers_point, input)?;
            notes.extend(style.mark.and_then(|mark| column.decimals.note(mark, style.prefers_point, input)));
        }
        Ok(style)
    }
}
