//! Selections: which columns are wanted, and how a row is packed for them.
//!
//! A packed row has, in this order and little-endian:
//!
//! | part | present |
//! |---|---|
//! | the key, `u64` | always |
//! | its [`Form`], `u8` | if keys are untyped, and `_name` or `_form` is a column |
//! | handled, `u64`; faults, `u32` | each if it is a column |
//! | the bytes of the state that columns with a fixed offset cover, each byte once | |
//! | a byte that is 1 or 0, then the value or zeros | for each column that a state may lack: in a variant, an `Option`, a `Ring`, a `Map` |
//! | the tail of these values | if a column [grows](Type::grows). Unless rows are whole, such a column has the previous form |

use std::ops::Range;

use ringhold_actor::id::{Form, KeyType};
use ringhold_actor::schema::growing::Out;
use ringhold_actor::schema::packed::Packing;
use ringhold_actor::schema::{Field, Struct, Type};

use crate::error::Error;
use crate::path::{Kind, Path, Place, Source};
use crate::sent::Packed;
use crate::tokens::{Token, Tokens};
use crate::{Row, bytes_at, csv, key_at, u32_at, untyped_key_at};

const KEY_BYTES: usize = size_of::<u64>();
const HANDLED_BYTES: usize = size_of::<u64>();
const FAULTS_BYTES: usize = size_of::<u32>();

/// Columns may overlap, but together they take no more than twice the state and this much.
const SPARE_BYTES: usize = 64 << 10;

/// The columns of a table, such as `_name, balance, limits.daily`, compiled for one state type.
#[derive(Clone, Debug)]
pub struct Selection {
    pub(crate) columns: Vec<PackedColumn>,
    key_type: KeyType,
    pub(crate) is_whole: bool,
    has_form: bool,
    has_handled: bool,
    has_faults: bool,
    /// The parts of the state to copy: ascending, and apart from each other.
    ranges: Vec<Range<usize>>,
    /// The values that a state may lack, each with its size, and with its type if that grows.
    optional: Vec<(Place, usize, Option<Type>)>,
    row_bytes: usize,
    /// Whether rows have a tail.
    pub(crate) grows: bool,
    /// `None` if rows are sent as they are.
    pub(crate) packed: Option<Packed>,
}

/// The location of a column in a packed row.
#[derive(Clone, Debug)]
pub(crate) struct PackedColumn {
    pub name: String,
    pub kind: Kind,
    offset: usize,
    /// Whether a byte before the value indicates its presence.
    is_optional: bool,
}

impl Selection {
    /// Compiles a list of columns for rows with this state. In the list, `*` stands for all fields of the state.
    ///
    /// `None` selects whole rows: `_key`, `_name`, `_handled`, `_faults` and all fields.
    ///
    /// # Errors
    /// If the text is blank, names an unknown field, or names a column twice.
    pub fn parse(columns: Option<&str>, state: &Type) -> Result<Selection, Error> {
        let Some(text) = columns else {
            let own = Path::own_columns(state).filter(|own| !matches!(own.kind, Kind::Shard | Kind::Form));
            return Ok(Selection::lay_out(own.chain(Path::fields(state)).collect(), true, state).with_packing(state));
        };
        let selection = Selection::lay_out(parse_paths(text, state)?, false, state);
        let values = selection.type_of_values();
        Ok(selection.with_packing(&values))
    }

    /// Returns the columns from which an import restores actors exactly, or `None` if those are whole rows.
    pub fn for_import(state: &Type) -> Option<&'static str> {
        (state.key_type() == KeyType::Untyped).then_some("_key, _name, _handled, _faults, *, _form")
    }

    /// Returns the names of the columns. Joined by commas, they are a list that selects the same columns.
    pub fn names(&self) -> Vec<&str> {
        self.columns.iter().map(|column| column.name.as_str()).collect()
    }

    /// Returns the type of the rows' keys.
    pub fn key_type(&self) -> KeyType {
        self.key_type
    }

    /// Returns the length of every packed row without its tail, which is at least 8.
    pub fn row_bytes(&self) -> usize {
        self.row_bytes
    }

    /// Appends the key and the selected parts of a row. A whole row is its key, handled, faults and state.
    ///
    /// # Panics
    /// If the row's state is shorter than the type that the selection was compiled for.
    pub fn pack(&self, row: &Row, out: &mut Vec<u8>) {
        let start = out.len();
        self.pack_head(row, out);
        if self.is_whole && self.grows {
            return out.extend_from_slice(row.state);
        }
        for range in &self.ranges {
            out.extend_from_slice(&row.state[range.clone()]);
        }
        let mut to = out.len();
        out.resize(start + self.row_bytes, 0);
        for (place, size, growing) in &self.optional {
            if let Some(at) = place.locate(row.state) {
                out[to] = 1;
                match growing {
                    Some(ty) => Out::unlimited(out, to + 1).put_copy(ty, &row.state[at..]),
                    None => out[to + 1..][..*size].copy_from_slice(&row.state[at..at + size]),
                }
            }
            to += 1 + size;
        }
    }

    /// Appends the parts of a row that precede its state.
    #[inline(always)]
    pub(crate) fn pack_head(&self, row: &Row, out: &mut Vec<u8>) {
        out.extend_from_slice(&row.key.0.to_le_bytes());
        let (handled, form) = Form::split(row.handled);
        if self.has_form {
            out.push(form as u8);
        }
        if self.has_handled {
            out.extend_from_slice(&handled.to_le_bytes());
        }
        if self.has_faults {
            out.extend_from_slice(&row.faults.to_le_bytes());
        }
    }

    fn head_bytes(&self) -> usize {
        let counters = usize::from(self.has_handled) * HANDLED_BYTES + usize::from(self.has_faults) * FAULTS_BYTES;
        KEY_BYTES + usize::from(self.has_form) + counters
    }

    /// Describes the rest of a row as a struct, whose fields may overlap.
    fn type_of_values(&self) -> Type {
        let head_bytes = self.head_bytes();
        let mut fields = Vec::new();
        for column in self.columns.iter().filter(|column| column.offset >= head_bytes) {
            let at = (column.offset - head_bytes) as u32;
            let ty = match &column.kind {
                Kind::Value(ty) => ty.clone(),
                other => Type::Array(Box::new(Type::U8), other.size() as u32),
            };
            fields.extend(column.is_optional.then(|| Field::new("", at - 1, Type::Bool)));
            fields.push(Field::new("", at, ty));
        }
        Type::Struct(Struct { name: "Row".into(), size: (self.row_bytes - head_bytes) as u32, align: 1, fields })
    }

    fn with_packing(self, values: &Type) -> Selection {
        let packed = Packed { head_bytes: self.head_bytes(), values: Packing::of(values) };
        Selection { packed: packed.values.is_used().then_some(packed), ..self }
    }

    /// Appends the line of CSV that names the columns.
    pub fn write_csv_header(&self, out: &mut Vec<u8>) {
        csv::write_line(&self.columns, out, |column, out| csv::write_text(&column.name, csv::CsvText::Escaped, out));
    }

    /// Inverts [`Selection::pack`], if the selection is of whole rows.
    pub(crate) fn unpack<'a>(&self, packed: &'a [u8]) -> Option<Row<'a>> {
        let at = KEY_BYTES + usize::from(self.has_form);
        self.is_whole.then(|| Row {
            key: key_at(packed, 0),
            handled: self.form(packed).join(u64::from_le_bytes(bytes_at(packed, at))),
            faults: u32_at(packed, at + HANDLED_BYTES),
            state: &packed[at + HANDLED_BYTES + FAULTS_BYTES..],
        })
    }

    /// Returns the form of a packed row's key, if that was selected.
    pub(crate) fn form(&self, packed: &[u8]) -> Form {
        if self.has_form { untyped_key_at(packed, 0).form } else { Form::Unknown }
    }

    /// Gives each column its offset in a packed row.
    fn lay_out(paths: Vec<Path>, is_whole: bool, state: &Type) -> Selection {
        let everything = 0..state.size();
        let ranges = if is_whole { vec![everything] } else { merged_ranges(&paths) };
        let grows = paths.iter().any(|path| path.kind.grows());
        let has = |source| paths.iter().any(|path| path.source == source);
        let (has_handled, has_faults) = (has(Source::Handled), has(Source::Faults));
        let has_form = paths.iter().any(|path| matches!(path.kind, Kind::Name | Kind::Form));
        let handled_at = KEY_BYTES + usize::from(has_form);
        let faults_at = handled_at + usize::from(has_handled) * HANDLED_BYTES;
        let state_at = faults_at + usize::from(has_faults) * FAULTS_BYTES;
        let copied_before =
            |at: usize| ranges.iter().map(|range| at.clamp(range.start, range.end) - range.start).sum::<usize>();
        let mut row_bytes = state_at + copied_before(usize::MAX);
        let (mut columns, mut optional) = (Vec::new(), Vec::new());
        for Path { name, source, place, kind } in paths {
            let fixed = place.fixed().filter(|_| is_whole || !kind.grows());
            let offset = match (source, fixed) {
                (Source::Key, _) => 0,
                (Source::Handled, _) => handled_at,
                (Source::Faults, _) => faults_at,
                (Source::State, Some(at)) => state_at + copied_before(at),
                (Source::State, None) => {
                    let growing = if let Kind::Value(ty) = &kind { ty.grows().then(|| ty.clone()) } else { None };
                    optional.push((place, kind.size(), growing));
                    row_bytes += 1 + kind.size();
                    row_bytes - kind.size()
                }
            };
            columns.push(PackedColumn { name, kind, offset, is_optional: fixed.is_none() });
        }
        let key_type = state.key_type();
        Selection {
            columns,
            key_type,
            is_whole,
            has_form,
            has_handled,
            has_faults,
            ranges,
            optional,
            row_bytes,
            grows,
            packed: None,
        }
    }
}

impl PackedColumn {
    /// Returns the value's offset in a packed row, or `None` if the state did not have it.
    #[inline]
    pub fn locate(&self, packed: &[u8]) -> Option<usize> {
        (!self.is_optional || packed[self.offset - 1] == 1).then_some(self.offset)
    }
}

fn parse_paths(text: &str, state: &Type) -> Result<Vec<Path>, Error> {
    let mut tokens = Tokens::new(text, "the list of columns", "_name, _handled")?;
    let (mut paths, mut bytes) = (Vec::<Path>::new(), 0);
    let bytes_max = 2 * state.size() + SPARE_BYTES;
    loop {
        let at = tokens.at();
        let more =
            if tokens.take("*") { Path::fields(state).collect() } else { vec![Path::parse(&mut tokens, state)?] };
        for path in more {
            if paths.iter().any(|earlier| earlier.name == path.name) {
                return Err(tokens.error(at, format!("the column `{}` is in the list twice: remove one", path.name)));
            }
            bytes += path.kind.size();
            if bytes > bytes_max {
                let what = format!("these columns take more than {bytes_max} bytes a row: select what contains them");
                return Err(tokens.error(at, what));
            }
            paths.push(path);
        }
        match tokens.peek() {
            Token::End if paths.is_empty() => return Err(tokens.error(at, "the state has no fields: select `_key`")),
            Token::End => return Ok(paths),
            Token::Symbol(",") => tokens.skip(),
            _ => return Err(tokens.expected("`,` or the end")),
        }
    }
}

/// Returns the fewest ranges of the state that are the bytes of the paths with a fixed offset and size.
fn merged_ranges(paths: &[Path]) -> Vec<Range<usize>> {
    let range = |path: &Path| path.place.fixed().filter(|_| !path.kind.grows()).map(|at| at..at + path.kind.size());
    let mut ranges: Vec<_> = paths.iter().filter(|path| path.source == Source::State).filter_map(range).collect();
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, merged| {
        let touches = next.start <= merged.end;
        if touches {
            merged.end = merged.end.max(next.end);
        }
        touches
    });
    ranges
}
