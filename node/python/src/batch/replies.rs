//! The answers to a batch of asks, kept so that NumPy can view them in place.

use std::ffi::c_int;
use std::sync::Arc;

use pyo3::exceptions::{PyIndexError, PyMemoryError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};
use pyo3::{IntoPyObjectExt, ffi};
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::schema::packed::payload::Codec;
use ringhold_actor::schema::{Field, Out, Scalar, Schema, Shape, Type};
use ringhold_actor::{suggest, time};
use ringhold_client::client::{AskError, BatchError};

use super::flat::Flat;
use crate::table::Rows;
use crate::{errors, values};

/// The tag of a row without a reply.
const FAILED: i32 = -1;

/// Collects answers, in the order of their rows.
pub struct Collector {
    schema: Arc<Schema>,
    codec: Codec,
    rows: usize,
    /// An `i32` for each row so far.
    tags: Vec<u8>,
    /// For each variant a reply in every row, which is zeros in rows of other variants, and then their tails. It is empty until one
    /// has come.
    variants: Vec<Vec<u8>>,
    errors: Vec<(usize, AskError)>,
}

/// All answers of a batch.
#[pyclass(frozen, module = "ringhold._native")]
pub struct Answers {
    schema: Arc<Schema>,
    names: TypeNames,
    /// The same names, for pickling.
    type_names: Vec<String>,
    /// The variant of each row as an `i32`, or -1.
    #[pyo3(get)]
    tags: Py<Memory>,
    variants: Vec<Py<Memory>>,
    errors: Vec<(usize, AskError)>,
    /// Why the last rows were not sent.
    unsent: Option<BatchError>,
}

/// Bytes that Python can read through the buffer protocol.
#[pyclass(frozen, module = "ringhold._native")]
pub struct Memory(pub Vec<u8>);

/// A reply is copied in such pieces, without those that are only zeros.
const PIECE_BYTES: usize = 1_024;

impl Collector {
    pub fn new(schema: Arc<Schema>, rows: usize) -> PyResult<Collector> {
        let variants = vec![Vec::new(); super::variants(&schema.reply).len()];
        // A later allocation failure would abort the process, so also try to reserve memory for the replies.
        let mut tags = Vec::new();
        tags.try_reserve_exact(rows.saturating_mul(4 + schema.reply.size())).map_err(|_| {
            PyMemoryError::new_err(format!("the replies of {rows} rows do not fit in memory: ask in smaller batches"))
        })?;
        tags.shrink_to(rows * 4);
        Ok(Collector { codec: Codec::of(&schema.reply), schema, rows, tags, variants, errors: Vec::new() })
    }

    pub fn answered(&self) -> usize {
        self.tags.len() / 4
    }

    pub fn push(&mut self, row: usize, answer: Result<&[u8], AskError>, actor: impl FnOnce() -> String) {
        let (ty, size) = (&self.schema.reply, self.schema.reply.size());
        let valid = answer.and_then(|reply| {
            let plain = self.codec.unpack(reply).ok().filter(|plain| ty.accepts(plain));
            plain.ok_or_else(|| AskError::Reply { actor: actor(), bytes: reply.len() })
        });
        let tag = match valid {
            Ok(reply) => {
                let tag = tag_at(&reply, 0);
                let replies = &mut self.variants[tag as usize];
                if replies.is_empty() {
                    *replies = vec![0; self.rows * size];
                }
                if self.codec.grows() {
                    Out::unlimited(replies, row * size).put_copy(ty, &reply);
                } else {
                    copy_sparsely(&reply[..size], &mut replies[row * size..]);
                }
                tag
            }
            Err(error) => {
                self.errors.push((row, error));
                FAILED
            }
        };
        self.tags.extend_from_slice(&tag.to_le_bytes());
    }

    pub fn finish(mut self, py: Python<'_>, type_names: Vec<String>, unsent: Option<BatchError>) -> PyResult<Answers> {
        self.tags.resize(self.rows * 4, FAILED as u8);
        let variants = self.variants.into_iter().map(|bytes| Py::new(py, Memory(bytes))).collect::<PyResult<_>>()?;
        let tags = Py::new(py, Memory(self.tags))?;
        let names = TypeNames::new(&type_names);
        Ok(Answers { schema: self.schema, names, type_names, tags, variants, errors: self.errors, unsent })
    }
}

/// Copies over zeros. Pages that are not written take no memory.
fn copy_sparsely(reply: &[u8], zeros: &mut [u8]) {
    for (to, from) in zeros[..reply.len()].chunks_mut(PIECE_BYTES).zip(reply.chunks(PIECE_BYTES)) {
        if reply.len() <= PIECE_BYTES || *from != [0; PIECE_BYTES][..from.len()] {
            to.copy_from_slice(from);
        }
    }
}

impl Answers {
    /// Returns the tag of a row's reply and the bytes from its start on, or `None` if the row has none or does not exist.
    fn get(&self, row: usize) -> Option<(usize, &[u8])> {
        let tag = usize::try_from((row < self.__len__()).then(|| tag_at(&self.tags.get().0, row))?).ok()?;
        let size = self.schema.reply.size();
        Some((tag, &self.variants[tag].get().0[row * size..]))
    }
}

#[pymethods]
impl Answers {
    /// Restores the result of [`Answers::parts`]. The exceptions are kept in Python.
    #[new]
    fn new(
        py: Python<'_>,
        schema: &str,
        type_names: Vec<String>,
        tags: &[u8],
        variants: Vec<Bound<'_, PyBytes>>,
    ) -> PyResult<Answers> {
        let invalid = || PyValueError::new_err("cannot restore the replies: their data is invalid");
        let schema = json::schema_from_text(schema.as_bytes()).ok_or_else(invalid)?;
        let (rows, size) = (tags.len() / 4, schema.reply.size());
        let variants: Vec<Vec<u8>> = variants.iter().map(|bytes| bytes.as_bytes().to_vec()).collect();
        let is_valid = |row| match tag_at(tags, row) {
            FAILED => true,
            tag => variants
                .get(tag as usize)
                .is_some_and(|replies| replies.len() >= rows * size && schema.reply.accepts(&replies[row * size..])),
        };
        if variants.len() != super::variants(&schema.reply).len() || !(0..rows).all(is_valid) {
            return Err(invalid());
        }
        Collector {
            codec: Codec::of(&schema.reply),
            schema: Arc::new(schema),
            rows,
            tags: tags.to_vec(),
            variants,
            errors: Vec::new(),
        }
        .finish(py, type_names, None)
    }

    /// Returns the schema, the names of all actor types, and the memory of each variant.
    fn parts(&self, py: Python<'_>) -> (String, Vec<String>, Vec<Py<Memory>>) {
        let variants = self.variants.iter().map(|memory| memory.clone_ref(py)).collect();
        (json::schema_to_text(&self.schema), self.type_names.clone(), variants)
    }

    /// Copies these rows, without their errors.
    fn select(&self, py: Python<'_>, rows: Vec<usize>) -> PyResult<Answers> {
        let mut selected = Collector::new(self.schema.clone(), rows.len())?;
        for (position, row) in rows.into_iter().enumerate() {
            match self.get(row) {
                Some((_, reply)) => selected.push(position, Ok(reply), String::new),
                None => selected.tags.extend_from_slice(&FAILED.to_le_bytes()),
            }
        }
        selected.finish(py, self.type_names.clone(), None)
    }

    /// Copies the replies into the rows of a table.
    fn rows(&self, py: Python<'_>) -> PyResult<Rows> {
        let flat = Flat::new(super::variants(&self.schema.reply))
            .map_err(|error| errors::error(py, format!("cannot make a table of the replies: {error}")))?;
        Ok(Rows(flat.rows((0..self.__len__()).map(|row| self.get(row)))))
    }

    fn __len__(&self) -> usize {
        self.tags.get().0.len() / 4
    }

    /// The names of the reply's variants.
    #[getter]
    fn kinds(&self) -> Vec<&str> {
        super::variants(&self.schema.reply).iter().map(|variant| &*variant.name).collect()
    }

    /// Returns the reply of a row, or `None` if the row failed.
    fn reply(&self, py: Python<'_>, row: usize) -> PyResult<Option<Py<PyAny>>> {
        if row >= self.__len__() {
            return Err(PyIndexError::new_err(format!("there is no row {row}")));
        }
        self.get(row).map(|(_, reply)| values::read(py, &self.schema.reply, reply, &self.names)).transpose()
    }

    /// Returns the exception of each row without a reply.
    fn errors<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyDict>> {
        let errors = PyDict::new(py);
        for (row, error) in &self.errors {
            errors.set_item(row, errors::of_ask(py, error).into_value(py))?;
        }
        if let Some(BatchError { sent, error }) = &self.unsent {
            let error = errors::of_client(py, error).into_value(py);
            (*sent..self.__len__()).try_for_each(|row| errors.set_item(row, &error))?;
        }
        Ok(errors)
    }

    /// Returns the memory of a variant, which is empty if no row has it, and its NumPy dtype. The fields that grow come as
    /// lists of their values.
    fn variant<'py>(
        &self,
        py: Python<'py>,
        kind: &str,
    ) -> PyResult<(Py<Memory>, Bound<'py, PyAny>, Bound<'py, PyDict>)> {
        let (tag, variant) = super::variant(&self.schema.reply, kind).ok_or_else(|| {
            let text = format!("`{}` has no reply `{kind}`; {}", self.schema.name, suggest::hint(kind, self.kinds()));
            errors::message_error(py, text, "", None, &self.schema.reply.name())
        })?;
        let (size, growing) = (self.schema.reply.size(), PyDict::new(py));
        let zeros = vec![0; size];
        for Field { name, offset, ty, .. } in variant.fields.iter().filter(|field| field.ty.grows()) {
            let reply = |row| self.get(row).filter(|(of, _)| *of == tag).map_or(&zeros[..], |(_, reply)| reply);
            let each =
                (0..self.__len__()).map(|row| values::read(py, ty, &reply(row)[*offset as usize..], &self.names));
            growing.set_item(name, each.collect::<PyResult<Vec<_>>>()?)?;
        }
        Ok((self.variants[tag].clone_ref(py), fields_dtype(py, &variant.fields, size)?, growing))
    }
}

#[pymethods]
impl Memory {
    fn __len__(&self) -> usize {
        self.0.len()
    }

    unsafe fn __getbuffer__(this: Bound<'_, Self>, view: *mut ffi::Py_buffer, flags: c_int) -> PyResult<()> {
        let bytes = &this.get().0;
        let (at, len) = (bytes.as_ptr().cast_mut().cast(), bytes.len() as isize);
        // SAFETY: the view is read-only and keeps this object, whose bytes never change.
        match unsafe { ffi::PyBuffer_FillInfo(view, this.as_ptr(), at, len, 1, flags) } {
            0 => Ok(()),
            _ => Err(PyErr::fetch(this.py())),
        }
    }
}

fn tag_at(tags: &[u8], index: usize) -> i32 {
    i32::from_le_bytes(*tags[index * 4..].first_chunk().expect("a tag has four bytes"))
}

/// Describes a type as `numpy.dtype` takes it.
fn dtype<'py>(py: Python<'py>, ty: &Type) -> PyResult<Bound<'py, PyAny>> {
    let code = |letter| format!("{letter}{}", ty.size()).into_bound_py_any(py);
    let part = |name, offset, ty| Ok((name, offset, dtype(py, ty)?));
    match ty.shape() {
        _ if ty.grows() => code("V"),
        Shape::Scalar(Scalar::Bool) => code("b"),
        Shape::Scalar(number) if number.is_float() => code("<f"),
        Shape::Scalar(number) => code(if number.is_signed() { "<i" } else { "<u" }),
        Shape::ActorId => record(py, [part("key", 0, &Type::U64), part("type", 8, &Type::U64)], ty.size()),
        Shape::Array(item, len) => (dtype(py, item)?, (len,)).into_bound_py_any(py),
        Shape::Text(_) => code("S"),
        Shape::Time(time::Kind::Timestamp) => "<M8[us]".into_bound_py_any(py),
        Shape::Time(time::Kind::Duration) => "<m8[us]".into_bound_py_any(py),
        Shape::Time(time::Kind::Date) => "<M8[D]".into_bound_py_any(py),
        // `ringhold/_replies.py` replaces such raw bytes by objects.
        Shape::Decimal | Shape::String => code("V"),
        // NumPy gets a collection's raw counts and arrays.
        Shape::Ring(_) | Shape::Map(_) | Shape::Set(_) | Shape::Tuple(_) | Shape::Struct(_) => {
            fields_dtype(py, ty.fields(), ty.size())
        }
        Shape::Option(some) => {
            record(py, [part("some", 0, &Type::Bool), part("value", some.offset, &some.ty)], ty.size())
        }
        Shape::Enum(of) => {
            let with_fields = of.variants.iter().filter(|variant| !variant.fields.is_empty());
            let each =
                with_fields.map(|variant| Ok((&*variant.name, 0, fields_dtype(py, &variant.fields, ty.size())?)));
            record(py, [part("kind", 0, &Type::U32)].into_iter().chain(each), ty.size())
        }
    }
}

fn fields_dtype<'py>(py: Python<'py>, fields: &[Field], size: usize) -> PyResult<Bound<'py, PyAny>> {
    record(py, fields.iter().map(|field| Ok((&*field.name, field.offset, dtype(py, &field.ty)?))), size)
}

/// Describes a structured dtype by the name, offset and dtype of each part.
fn record<'a, 'py>(
    py: Python<'py>,
    parts: impl IntoIterator<Item = PyResult<(&'a str, u32, Bound<'py, PyAny>)>>,
    size: usize,
) -> PyResult<Bound<'py, PyAny>> {
    let (names, offsets, formats): (Vec<_>, Vec<_>, Vec<_>) = parts.into_iter().collect::<PyResult<_>>()?;
    let record = PyDict::new(py);
    record.set_item("names", names)?;
    record.set_item("offsets", offsets)?;
    record.set_item("formats", formats)?;
    record.set_item("itemsize", size)?;
    Ok(record.into_any())
}
