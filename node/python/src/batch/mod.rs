//! Batches: one message for each row of some columns.
//!
//! A [`Batch`] is checked as a whole before its first message is sent. Arrays are then read again, straight into the client's frames.

mod array;
mod arrow;
mod buffer;
pub mod flat;
mod replies;
mod source;
mod target;
mod times;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};
use ringhold_actor::id::{ActorId, Form, FullKey, Key, KeyType, Recipient, TypeId, UntypedKey};
use ringhold_actor::message::VALUE_BYTES_MAX;
use ringhold_actor::schema::packed::payload::Codec;
use ringhold_actor::schema::{Field, Out, Schema, Shape, Type, Variant};
use ringhold_client::client::{AskError, BatchError, Error, Messages};
use tokio::task::yield_now;

use crate::call::Call;
use crate::client::ActorType;
use crate::producer::{self, Producer};
use crate::session::Session;
use crate::{errors, values};
use replies::{Collector, Memory};
use source::{Input, ROWS_AT_ONCE, Source};
use target::{Flaw, Target, UNTYPED_BYTES, read_untyped, write_untyped};

pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<Batch>()?;
    module.add_class::<Memory>()?;
    module.add_class::<replies::Answers>()?;
    module.add_function(wrap_pyfunction!(field_names, module)?)?;
    module.add_function(wrap_pyfunction!(hash_column, module)?)
}

#[pyclass(frozen, module = "ringhold._native")]
pub struct Batch {
    actors: Py<ActorType>,
    rows: Arc<Rows>,
}

struct Rows {
    schema: Arc<Schema>,
    type_id: TypeId,
    count: usize,
    keys: Keys,
    /// The message with the fields that are the same in all rows, and zeros for the others.
    template: Vec<u8>,
    /// Its size without a tail.
    plain_bytes: usize,
    codec: Codec,
    /// The fields that differ between rows, by their offsets. A field that grows also has its type.
    columns: Vec<(usize, Source)>,
    growing: Vec<(usize, Source, Type)>,
    /// A value that was valid when it was checked was not when it was sent.
    has_changed: AtomicBool,
    /// The rows that the client has taken so far.
    sent: AtomicUsize,
}

enum Keys {
    One(FullKey),
    /// The 64 bits of each key.
    Each(Source),
    /// The 64 bits of each key, followed by its form.
    Untyped(Source),
    /// A copy of the stored text of each key, so that a row's hash and text always agree.
    Texts(Source, KeyType),
}

#[derive(FromPyObject)]
enum KeysInput<'py> {
    Each(Input<'py>),
    One(Bound<'py, PyAny>),
}

/// The offsets of a producer's batch.
#[derive(FromPyObject)]
enum OffsetsInput<'py> {
    Each(Input<'py>),
    First(u64),
}

/// A value that is not of its type: the index of its source, its row, and why.
struct Invalid(usize, usize, Box<Flaw>);

#[pymethods]
impl Batch {
    /// `fields` contains all fields. Any field that is not in `columns` has the same value in all rows.
    #[new]
    fn new(
        actors: Bound<'_, ActorType>,
        keys: KeysInput<'_>,
        message: &Bound<'_, PyAny>,
        fields: &Bound<'_, PyDict>,
        columns: Vec<(String, Input<'_>)>,
    ) -> PyResult<Batch> {
        let (py, schema, names) = (actors.py(), actors.get().schema().clone(), actors.get().names());
        let variant = message.extract().ok().and_then(|name| variant(&schema.message, name));
        let (fields, mut inputs) = (fields.copy()?, Vec::new());
        for (name, input) in &columns {
            // A single message checks the names and the other fields. In it, a column's field is zeros.
            if let Some(field) = variant.and_then(|(_, variant)| field(variant, name))
                && !is_value(input, &field.ty, actors.get())?
            {
                fields.set_item(name, values::read(py, &field.ty, &vec![0; field.ty.size()], names)?)?;
                inputs.push((field, input));
            }
        }
        let mut template = values::message(&schema.message, message, &fields, names)?;
        let keys = match keys {
            KeysInput::One(key) => {
                let key = values::keys::of_schema(&schema, &key)?;
                key.write(&schema.message, &mut template);
                Keys::One(key)
            }
            KeysInput::Each(keys) => Keys::of_column(&schema, &keys)?,
        };
        let (mut columns, mut growing) = (Vec::new(), Vec::new());
        for (Field { name, offset, ty, .. }, input) in inputs {
            let path = format!("{message}.{name}");
            let convert = |value: &Bound<'_, PyAny>, out: &mut Out<'_>| values::write(ty, value, names, &path, out);
            let source = Source::new(input, (path.clone(), ty.name()), (Target::of(ty), ty.size()), convert)?;
            if ty.grows() {
                growing.push((*offset as usize, source, ty.clone()))
            } else {
                columns.push((*offset as usize, source))
            }
        }
        let (has_changed, sent) = Default::default();
        let (codec, type_id) = (Codec::of(&schema.message), schema.type_id());
        let mut rows = Rows {
            plain_bytes: schema.message.size(),
            codec,
            schema,
            type_id,
            count: 1,
            keys,
            template,
            columns,
            growing,
            has_changed,
            sent,
        };
        rows.count = rows.common_length(py)?;
        Ok(Batch { actors: actors.unbind(), rows: Arc::new(rows) })
    }

    fn tell(&self) -> PyResult<Call> {
        let (client, rows, same) = (self.actors.get().client()?, self.rows.clone(), self.rows.clone());
        let session = self.actors.get().session()?.clone();
        let work = async move { rows.send(&session, client.tell_many(&*rows)).await };
        Ok(Call::new(work, move |py, told| {
            same.outcome(py, told)?.map_err(|error| unsent(py, &error))?;
            Ok(py.None())
        }))
    }

    /// Like `tell`, through a producer.
    fn produce(&self, py: Python<'_>, producer: &Producer, offsets: Option<OffsetsInput<'_>>) -> PyResult<Call> {
        let (actors, rows, same) = (self.actors.get(), self.rows.clone(), self.rows.clone());
        let (open, session) = (producer.for_type(actors)?, actors.session()?.clone());
        let offsets = match offsets {
            Some(OffsetsInput::Each(input)) => Some(read_offsets(py, &input, actors)?),
            Some(OffsetsInput::First(first)) => {
                Some((0..rows.count as u64).map(|row| first.saturating_add(row)).collect())
            }
            None => None,
        };
        let work = async move {
            let sending = async {
                let mut open = open.lock().await;
                let producer = open.as_mut().ok_or_else(|| BatchError { sent: 0, error: producer::closed() })?;
                match &offsets {
                    Some(offsets) => producer.tell_many_at(offsets, &*rows).await,
                    None => producer.tell_many(&*rows).await,
                }
            };
            rows.send(&session, sending).await
        };
        Ok(Call::new(work, move |py, told| {
            same.outcome(py, told)?.map_err(|error| unsent(py, &error))?;
            Ok(py.None())
        }))
    }

    /// Returns a call that returns [`replies::Answers`].
    fn ask(&self) -> PyResult<Call> {
        let (actors, rows, same) = (self.actors.get(), self.rows.clone(), self.rows.clone());
        let (client, limit, names) = (actors.client()?, actors.ask_deadline(), actors.session()?.type_names());
        let (session, mut answers) = (actors.session()?.clone(), Collector::new(rows.schema.clone(), rows.count)?);
        let work = async move {
            let asks = client.ask_many(&*rows, limit, |row, answer| answers.push(row, answer, || rows.name(row)));
            let asked = rows.send(&session, asks).await?;
            // Closing has given these up.
            for row in answers.answered()..rows.sent.load(Relaxed) {
                answers.push(row, Err(AskError::ConnectionLost { actor: rows.name(row) }), String::new);
            }
            Ok((answers, asked.err()))
        };
        Ok(Call::new(work, move |py, asked| match same.outcome(py, asked)? {
            (_, Some(error)) if error.sent == 0 => Err(unsent(py, &error)),
            (answers, error) => answers.finish(py, names, error)?.into_py_any(py),
        }))
    }
}

impl Keys {
    fn of_column(schema: &Schema, input: &Input<'_>) -> PyResult<Keys> {
        let (py, of) = (input.array.py(), schema.key_type());
        let read = |value: &Bound<'_, PyAny>| values::keys::of_schema(schema, value);
        if of.is_stored() {
            let (names, target) = (("keys".into(), format!("a key of the type `{of}`")), Some(Target::Typed(of)));
            let texts = Source::new(input, names, (target, of.bytes()), |value, out| {
                read(value).map(|key| key.fill(&mut out[..of.bytes()]))
            })?;
            return Ok(Keys::Texts(texts.copied(py)?, of));
        }
        if of == KeyType::U64 {
            return key_source(input, Target::Typed(of), "a key", |value| read(value).map(|key| key.key))
                .map(Keys::Each);
        }
        let convert =
            |value: &Bound<'_, PyAny>, out: &mut Out<'_>| read(value).map(|key| write_untyped(key.untyped(), out));
        let keys = Source::new(input, ("keys".into(), "a key".into()), (Some(Target::Key), UNTYPED_BYTES), convert)?;
        if let Some(name) = py.detach(|| keys.ambiguous_name()) {
            values::keys::warn(py, schema, name)?;
        }
        Ok(Keys::Untyped(keys))
    }
}

impl Rows {
    fn sources(&self) -> impl Iterator<Item = &Source> {
        let keys = match &self.keys {
            Keys::One(_) => None,
            Keys::Each(keys) | Keys::Untyped(keys) | Keys::Texts(keys, _) => Some(keys),
        };
        let growing = self.growing.iter().map(|(_, source, _)| source);
        keys.into_iter().chain(self.columns.iter().map(|(_, source)| source)).chain(growing)
    }

    fn common_length(&self, py: Python<'_>) -> PyResult<usize> {
        let Some(first) = self.sources().next() else { return Ok(1) };
        let Some(other) = self.sources().find(|source| source.rows != first.rows) else { return Ok(first.rows) };
        let text = format!(
            "`{}` has {} rows and `{}` has {}: give each field one value for all rows, or one for each",
            other.path, other.rows, first.path, first.rows
        );
        Err(errors::message_error(py, text, &other.path, None, &format!("{} rows", first.rows)))
    }

    /// Checks all rows, and then runs `sending` until it finishes or the cluster is closed.
    async fn send(
        &self,
        session: &Session,
        sending: impl Future<Output = Result<(), BatchError>>,
    ) -> Result<Result<(), BatchError>, Invalid> {
        let work = async {
            self.check().await?;
            Ok(sending.await)
        };
        session.while_open(work).await.unwrap_or_else(|| match self.sent.load(Relaxed) {
            sent if sent == self.count => Ok(Ok(())),
            sent => Ok(Err(BatchError { sent, error: Error::Closed })),
        })
    }

    async fn check(&self) -> Result<(), Invalid> {
        for (index, source) in self.sources().enumerate().filter(|(_, source)| !source.is_checked()) {
            let mut out = vec![0; source.size];
            for first in (0..self.count).step_by(ROWS_AT_ONCE) {
                for row in first..self.count.min(first + ROWS_AT_ONCE) {
                    source.write(row, &mut out).map_err(|flaw| Invalid(index, row, flaw))?;
                }
                yield_now().await;
            }
        }
        for row in (0..self.count).take_while(|_| !self.growing.is_empty()) {
            let plain = self.plain(row);
            if plain.len() > VALUE_BYTES_MAX / 2
                && let bytes = self.codec.pack(&plain).len()
                && bytes > VALUE_BYTES_MAX
            {
                let hint = Some(format!("the limit is {VALUE_BYTES_MAX}: send less"));
                let flaw = Flaw { within: Vec::new(), found: format!("a message of {bytes} bytes"), hint };
                return Err(Invalid(self.sources().count() - 1, row, Box::new(flaw)));
            }
            if row % ROWS_AT_ONCE == 0 {
                yield_now().await;
            }
        }
        Ok(())
    }

    /// Returns a row's message with its tail.
    fn plain(&self, row: usize) -> Vec<u8> {
        let mut plain = self.template.clone();
        self.write_columns(row, &mut plain);
        for (offset, source, ty) in &self.growing {
            Out::unlimited(&mut plain, *offset).put_copy(ty, source.with_tail(row));
        }
        plain
    }

    /// Writes the key and the columns of a fixed size into a copy of the template.
    #[inline(always)]
    fn write_columns(&self, row: usize, payload: &mut [u8]) {
        if let Keys::Texts(texts, of) = &self.keys
            && let Some(at) = self.schema.message.key_at(*of)
        {
            payload[at..][..texts.size].copy_from_slice(texts.copy_of(row));
        }
        for (offset, source) in &self.columns {
            self.write_checked(source, row, &mut payload[*offset..][..source.size]);
        }
    }

    /// Returns the result of sending, unless a value was invalid.
    fn outcome<T>(&self, py: Python<'_>, sent: Result<T, Invalid>) -> PyResult<T> {
        match sent {
            Err(Invalid(index, row, flaw)) => Err(self.sources().nth(index).expect("it was checked").error(py, row, *flaw)),
            Ok(_) if self.has_changed.load(Relaxed) => Err(errors::error(
                py,
                "an array was changed while its batch was sent, and values that had become invalid were sent as zeros: \
                 leave arrays alone until the call returns, or pass copies"
                    .into(),
            )),
            Ok(sent) => Ok(sent),
        }
    }

    #[inline(always)]
    fn write_checked(&self, source: &Source, row: usize, out: &mut [u8]) {
        if source.write(row, out).is_err() {
            out.fill(0);
            self.has_changed.store(true, Relaxed);
        }
    }
}

impl Messages for Rows {
    fn rows(&self) -> usize {
        self.count
    }

    #[inline(always)]
    fn to(&self, row: usize) -> (Recipient, usize) {
        let bare = |key| UntypedKey { key, form: Form::Unknown };
        let UntypedKey { key, form } = match &self.keys {
            Keys::One(key) => key.untyped(),
            Keys::Texts(texts, _) => bare(Key::of_stored(texts.copy_of(row))),
            Keys::Each(keys) => {
                let mut key = [0; 8];
                self.write_checked(keys, row, &mut key);
                bare(Key(u64::from_le_bytes(key)))
            }
            Keys::Untyped(keys) => {
                let mut key = [0; UNTYPED_BYTES];
                self.write_checked(keys, row, &mut key);
                read_untyped(key)
            }
        };
        (Recipient { id: ActorId::new(self.type_id, key), form }, self.plain_bytes)
    }

    #[inline(always)]
    fn write(&self, row: usize, payload: &mut [u8]) {
        self.sent.store(row + 1, Relaxed);
        payload.copy_from_slice(&self.template);
        self.write_columns(row, payload);
    }

    #[inline(always)]
    fn packed(&self, row: usize) -> Option<Vec<u8>> {
        self.codec.is_used().then(|| {
            self.sent.store(row + 1, Relaxed);
            self.codec.pack(&self.plain(row)).into_owned()
        })
    }

    fn reply_type(&self) -> Option<&Type> {
        Some(&self.schema.reply)
    }

    fn name(&self, row: usize) -> String {
        let key = match &self.keys {
            Keys::One(key) => key.clone(),
            Keys::Each(_) | Keys::Untyped(_) => {
                let to = self.to(row).0;
                self.schema.key_type().without_text(to.key).with_form(to.form)
            }
            Keys::Texts(texts, of) => of.with_stored(self.to(row).0.key, texts.copy_of(row)),
        };
        format!("`{}` {key}", self.schema.name)
    }
}

/// Returns the names of a message's fields; none if there is no such message.
#[pyfunction]
fn field_names(actors: &ActorType, message: &str) -> Vec<String> {
    let fields = variant(&actors.schema().message, message).into_iter().flat_map(|(_, variant)| &variant.fields);
    fields.map(|field| field.name.clone()).collect()
}

/// Returns the hash of each text, as `u64`s.
#[pyfunction]
fn hash_column(py: Python<'_>, texts: Input<'_>) -> PyResult<Memory> {
    const EXPECTED: &str = "a str";
    let texts = key_source(&texts, Target::Hash, EXPECTED, |value| {
        let text = match value.cast::<PyBytes>() {
            Ok(bytes) => str::from_utf8(bytes.as_bytes()).ok(),
            Err(_) => value.extract::<&str>().ok(),
        };
        let Some(text) = text else {
            return Err(errors::message_error(
                py,
                format!("expected {EXPECTED}, found {}", value.repr()?),
                "",
                None,
                EXPECTED,
            ));
        };
        Ok(Key::hashed(text))
    })?;
    let (mut keys, mut key) = (Vec::new(), [0; 8]);
    let hash = |row| texts.write(row, &mut key).map(|()| keys.extend(key)).map_err(|flaw| (row, flaw));
    py.detach(|| (0..texts.rows).try_for_each(hash)).map_err(|(row, flaw)| texts.error(py, row, *flaw))?;
    Ok(Memory(keys))
}

fn read_offsets(py: Python<'_>, input: &Input<'_>, actors: &ActorType) -> PyResult<Vec<u64>> {
    let (ty, path) = (Type::U64, "offsets");
    let convert = |value: &Bound<'_, PyAny>, out: &mut Out<'_>| values::write(&ty, value, actors.names(), path, out);
    let source = Source::new(input, (path.into(), ty.name()), (Target::of(&ty), ty.size()), convert)?;
    let read = |row| {
        let mut offset = [0; 8];
        source.write(row, &mut offset).map(|()| u64::from_le_bytes(offset)).map_err(|flaw| (row, flaw))
    };
    let offsets: Result<_, _> = py.detach(|| (0..source.rows).map(read).collect());
    offsets.map_err(|(row, flaw)| source.error(py, row, *flaw))
}

fn key_source(
    input: &Input<'_>,
    target: Target,
    expected: &str,
    key: impl Fn(&Bound<'_, PyAny>) -> PyResult<Key>,
) -> PyResult<Source> {
    Source::new(input, ("keys".into(), expected.into()), (Some(target), 8), |value, out| {
        key(value).map(|key| out[..8].copy_from_slice(&key.0.to_le_bytes()))
    })
}

/// Returns whether a list or an array is one value of this type, and so not a column of them.
fn is_value(input: &Input<'_>, ty: &Type, actors: &ActorType) -> PyResult<bool> {
    // No value has more items than bytes. This also keeps a long list from being printed for an error.
    let may_be_long = ty.grows() && !matches!(ty.without_option().shape(), Shape::String);
    let is_short = input.may_be_value && input.array.len().is_ok_and(|len| may_be_long || len <= ty.size());
    // NumPy converts some arrays of one item to a number.
    let is_sequence = |ty: &Type| matches!(ty, Type::Array(..) | Type::Struct(_));
    let has_items = match ty.shape() {
        Shape::Option(some) => is_sequence(&some.ty),
        _ => is_sequence(ty),
    };
    Ok(is_short && has_items && values::fits(ty, &input.array, actors.names())?)
}

/// Returns the exception for a batch that ended early. Its attribute `sent` is the number of rows that were sent.
fn unsent(py: Python<'_>, BatchError { sent, error }: &BatchError) -> PyErr {
    let error = errors::of_client(py, error);
    let noted = error.add_note(py, format!("The first {sent} rows were sent, and the others were not."));
    noted.and_then(|()| error.value(py).setattr("sent", sent)).err().unwrap_or(error)
}

pub fn variants(ty: &Type) -> &[Variant] {
    match ty {
        Type::Enum(messages) => &messages.variants,
        _ => &[],
    }
}

/// Returns a variant with its tag.
pub fn variant<'a>(ty: &'a Type, name: &str) -> Option<(usize, &'a Variant)> {
    variants(ty).iter().enumerate().find(|(_, variant)| variant.name == name)
}

/// Finds a field by its name, which may have an underscore after it, as in `from_`.
fn field<'a>(variant: &'a Variant, name: &str) -> Option<&'a Field> {
    let named = |name| variant.fields.iter().find(|field| field.name == name);
    named(name).or_else(|| named(name.strip_suffix('_')?))
}
