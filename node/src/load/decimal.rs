//! Decides a column's decimal separator. `1.234` has two readings, 1,000 times apart, so a stray cell must not choose between them.

use super::input::{Input, Place, Problem};
use super::number::{Error, Mark, Number};
use super::survey::Tally;

const MARKS: [Mark; 2] = [Mark::Point, Mark::Comma];
const REMEDY: &str = "add --decimal point or --decimal comma";
/// This many cells are not strays, however long the column is.
const WITNESSES_ENOUGH: u64 = 10;
/// Of numbers with three decimals, one in ten lacks the last. So one witness vouches for several fractions.
const FRACTIONS_PER_WITNESS: u64 = 20;

/// The numbers with a point or a comma. Each array is indexed by a [`Mark`].
#[derive(Default)]
pub struct Decimals {
    /// Numbers that are valid only with this decimal separator, such as `1.5`.
    certain: [Tally; 2],
    /// The certain ones that also have a thousands separator, such as `1,234.5`.
    grouped: [Tally; 2],
    /// Numbers with two readings that contain this sign, such as `1.234`.
    ambiguous: [Tally; 2],
}

impl Decimals {
    pub fn observe(&mut self, place: Place, text: &str) {
        if !text.contains('.') && !text.contains(',') {
            return;
        }
        match Number::parse(text, None) {
            Ok(Number { shows: Some(mark), .. }) => {
                self.certain[mark as usize].add(place, text);
                if text.contains(mark.signs().1) {
                    self.grouped[mark as usize].add(place, text);
                }
            }
            Err(Error::Ambiguous) => self.ambiguous[usize::from(text.contains(','))].add(place, text),
            _ => {}
        }
    }

    /// Adds the certain numbers of a column to those of its file.
    pub fn merge(&mut self, column: &Decimals) {
        for mark in MARKS.map(|mark| mark as usize) {
            self.certain[mark].merge(&column.certain[mark]);
            self.grouped[mark].merge(&column.grouped[mark]);
        }
    }

    /// Returns the ambiguous numbers whose sign separates thousands if `mark` is the decimal separator.
    fn with_thousands(&self, mark: Mark) -> &Tally {
        &self.ambiguous[1 - mark as usize]
    }

    /// Explains how `mark` reads the ambiguous numbers, unless that is the usual reading.
    pub fn note(&self, mark: Mark, prefers_point: bool, input: &Input) -> Option<String> {
        let (thousands, fractions) = (self.with_thousands(mark), &self.ambiguous[mark as usize]);
        let (cells, kind) = if thousands.any() { (thousands, "thousands") } else { (fractions, "decimal") };
        let is_usual = !thousands.any() && prefers_point && mark == Mark::Point;
        (cells.any() && !is_usual)
            .then(|| format!("{} is read with a {kind} separator; --decimal changes that", cells.cited(input)))
    }

    /// Returns the point, if nothing contradicts reading the key `1,234` as a whole number.
    pub fn of_grouped_ids(&self) -> Option<Mark> {
        (!self.ambiguous[Mark::Point as usize].any() && !self.certain[Mark::Comma as usize].any())
            .then_some(Mark::Point)
    }

    /// Returns the decimal separator, or `None` if no cell depends on it.
    pub fn decide(
        &self,
        file: &Decimals,
        is_float: bool,
        prefers_point: bool,
        input: &Input,
    ) -> Result<Option<Mark>, Problem> {
        let [point, comma] = &self.certain;
        let ambiguous = self.ambiguous.iter().filter(|cells| cells.any()).min_by_key(|cells| cells.place.offset);
        if point.any() && comma.any() {
            let both =
                format!("{} implies a decimal point, but {} a decimal comma", point.cited(input), comma.cited(input));
            let first =
                [point, comma].into_iter().chain(ambiguous).min_by_key(|cells| cells.place.offset).unwrap_or(point);
            return Err(first.place.problem(format!("{both}: {REMEDY}, and correct the cells that differ")));
        }
        let Some(ambiguous) = ambiguous else { return Ok(None) };
        let is_usual = is_float && prefers_point && !self.with_thousands(Mark::Point).any();
        if is_usual && (point.any() || !file.certain[Mark::Comma as usize].any()) {
            return Ok(Some(Mark::Point));
        }
        let two_readings = "may have a decimal or a thousands separator";
        let Some(mark) = self.only_mark().or(file.only_mark()) else {
            return Err(ambiguous.problem(format!("{two_readings}: {REMEDY}")));
        };
        let witnesses = if file.only_mark() == Some(mark) { file } else { self };
        let certain = &witnesses.certain[mark as usize];
        // `1,5` is no reason to believe that a file separates thousands. In a column of integers, the type is one.
        let for_thousands = if is_float { witnesses.grouped[mark as usize].count } else { certain.count };
        let (thousands, fractions) = (self.with_thousands(mark), &self.ambiguous[mark as usize]);
        let is_natural = is_float && !(prefers_point && mark == Mark::Comma);
        let for_fractions = fractions.count.div_ceil(if is_natural { FRACTIONS_PER_WITNESS } else { 1 });
        let doubted = if for_thousands < thousands.count.min(WITNESSES_ENOUGH) {
            thousands
        } else if certain.count < for_fractions.min(WITNESSES_ENOUGH) {
            fractions
        } else {
            return Ok(Some(mark));
        };
        Err(doubted.problem(format!("{two_readings}, and {} does not settle that: {REMEDY}", certain.cited(input))))
    }

    fn only_mark(&self) -> Option<Mark> {
        MARKS.into_iter().find(|mark| self.certain[*mark as usize].any() && !self.certain[1 - *mark as usize].any())
    }
}
