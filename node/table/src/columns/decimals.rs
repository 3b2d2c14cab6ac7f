//! Decimals in Arrow's form. Arrow gives all values of a column the same number of places, which only the data can decide.

use ringhold_actor::decimal::Decimal;

use super::buffer::Buffer;
use super::{Column, Columns, DataType};

/// The most digits of Arrow's `decimal128`.
const DIGITS_MAX: i64 = 38;

/// The digits that the decimals in some batches of one table need.
#[derive(Clone, Debug, Default)]
pub struct Scales(Vec<Digits>);

/// The most digits of one column, on each side of the point.
#[derive(Clone, Copy, Debug, Default)]
struct Digits {
    whole: i64,
    places: i64,
    /// The places without final zeros.
    needed_places: i64,
}

/// No Arrow type of 38 digits holds all decimals of a column.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "cannot convert `{column}` for Arrow: its decimals have up to {whole} digits before the point and {places} after it, and a column \
     holds {DIGITS_MAX} in all. Round them in the handler, or read them as rows, JSON or CSV"
)]
pub struct TooManyDigits {
    column: String,
    whole: i64,
    places: i64,
}

impl Scales {
    /// Makes room for the decimals of a batch.
    pub fn include(&mut self, columns: &Columns) {
        let mut found = Vec::new();
        columns.batch.find_decimals(&mut found);
        self.0.resize(found.len(), Digits::default());
        for (digits, column) in self.0.iter_mut().zip(found) {
            for decimal in (0..column.len).filter_map(|at| column.decimal(at)) {
                digits.include(decimal);
            }
        }
    }
}

impl Digits {
    fn include(&mut self, decimal: Decimal) {
        self.places = self.places.max(decimal.places());
        let Some(log) = decimal.digits().checked_ilog10() else { return };
        self.whole = self.whole.max(i64::from(log) + 1 - decimal.places());
        if decimal.places() > self.needed_places {
            let zeros = (1..=log).take_while(|zeros| decimal.digits().is_multiple_of(10u128.pow(*zeros))).count();
            self.needed_places = self.needed_places.max(decimal.places() - zeros as i64);
        }
    }
}

impl Columns {
    /// Returns whether any column is or contains a [`DataType::Decimal`].
    pub fn has_decimals(&self) -> bool {
        self.iter().any(Column::has_decimals)
    }

    /// Converts each [`DataType::Decimal`] to a [`DataType::ScaledDecimal`], without rounding. It gets the most places of any value in
    /// `scales`. So batches get the same types if `scales` includes them all.
    ///
    /// # Errors
    /// If the values of a column need more than 38 digits.
    pub fn scale_decimals(&mut self, scales: &Scales) -> Result<(), TooManyDigits> {
        let mut scales = scales.clone();
        scales.include(self);
        let mut all = scales.0.into_iter();
        for column in &mut self.batch.children {
            column.scale(&column.name.clone(), &mut all)?;
        }
        Ok(())
    }
}

impl Column {
    /// Returns whether the column is or contains a [`DataType::Decimal`].
    pub fn has_decimals(&self) -> bool {
        self.data_type == DataType::Decimal || self.children.iter().any(Column::has_decimals)
    }

    fn find_decimals<'a>(&'a self, found: &mut Vec<&'a Column>) {
        found.extend((self.data_type == DataType::Decimal).then_some(self));
        for child in &self.children {
            child.find_decimals(found);
        }
    }

    fn scale(&mut self, name: &str, all: &mut impl Iterator<Item = Digits>) -> Result<(), TooManyDigits> {
        if self.data_type != DataType::Decimal {
            return self.children.iter_mut().try_for_each(|child| child.scale(name, all));
        }
        let Digits { whole, places, needed_places } = all.next().expect("the scales include this column");
        if whole + needed_places > DIGITS_MAX {
            return Err(TooManyDigits { column: name.into(), whole, places: needed_places });
        }
        let scale = places.min(DIGITS_MAX - whole);
        let mut data = Buffer::default();
        let (numbers, _) = data.extend_zeroed(self.len * size_of::<i128>()).as_chunks_mut();
        for (at, number) in numbers.iter_mut().enumerate() {
            let Some(decimal) = self.decimal(at).filter(|decimal| decimal.digits() != 0) else { continue };
            let shift = scale - decimal.places();
            let unit = 10u128.pow(shift.unsigned_abs() as u32);
            let digits = if shift < 0 { decimal.digits() / unit } else { decimal.digits() * unit } as i128;
            *number = if decimal.is_sign_negative() { -digits } else { digits }.to_le_bytes();
        }
        self.data = data;
        self.data_type = DataType::ScaledDecimal(scale as u8);
        Ok(())
    }

    pub(super) fn write_decimals_as_text(&mut self) {
        for child in &mut self.children {
            child.write_decimals_as_text();
        }
        if self.data_type == DataType::Decimal {
            let mut texts = Column::nested(&self.name, DataType::Text, []);
            texts.append_texts(&Vec::from_iter(0..self.len), |at, out| {
                self.decimal(at).map(|decimal| out.extend(decimal.to_string().bytes())).is_some()
            });
            *self = texts;
        }
    }
}
