//! Former versions of an actor type: their layouts, and how their states and messages are converted to the present version.
//!
//! A node converts data of a former version before a device gets it. So one conversion serves every kind of device, and a ring
//! kernel knows only the present layout.

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::asker::TRAILER_BYTES;
use crate::carry::{Direction, GONE, Misfit, depends_on_values, lost, refuses_every_value};
use crate::id::{KeyType, unpadded};
use crate::message::VALUE_BYTES_MAX;
use crate::plain::Plain;
use crate::registry::ActorType;
use crate::schema::lineage::{NEEDS_DEFAULTS, first_required, upgraded};
use crate::schema::packed::{Packing, Stored, payload};
use crate::schema::{Field, Out, Schema, Type};
use crate::stack;

/// A version as its module declares it: the types that differed in it, each with an optional conversion function.
pub struct Former {
    version: u32,
    is_retired: bool,
    key: Option<KeyType>,
    state: Option<Step>,
    message: Option<Step>,
    reply: Option<Step>,
}

/// A conversion from one layout to that of the next version.
#[derive(Clone)]
struct Step {
    from: Type,
    to: Type,
    /// The type's own conversion function. Without one, everything with the same name is carried over.
    convert: Option<Arc<Convert>>,
    /// That function's signature, and where it belongs; `None` if there can be no such function.
    function: Option<String>,
    direction: Direction,
}

/// The parts of a version that can be converted.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    State,
    Message,
    Reply,
}

impl Part {
    /// Returns the function that converts this part of `version`. `next` is the former version that it leads to, if not the present one.
    fn function(self, version: u32, next: Option<u32>) -> String {
        let next = next.map_or("super".into(), |next| format!("super::v{next}"));
        let signature = match self {
            Part::State => format!("pub fn state(old: State) -> {next}::State"),
            Part::Message => format!("pub fn message(old: Message) -> {next}::Message"),
            Part::Reply => format!("pub fn reply(new: {next}::Reply) -> Reply"),
        };
        format!("`{signature}` in `mod v{version}`")
    }

    /// Describes the data that would be lost without a conversion function.
    fn lost(self, from: &Type, to: &Type) -> Option<String> {
        lost(from, to, matches!(self, Part::State))
    }
}

/// Explains how to change a type's module so that it can load data of an unknown layout. `then` is that layout, if it can be read.
pub fn advice(then: Option<&Schema>, now: &ActorType) -> String {
    let is_raised = now.version > 1 && now.formers.first().is_none_or(|former| former.version + 1 < now.version);
    let version = now.version - u32::from(is_raised);
    let raise =
        if is_raised { String::new() } else { format!("write `#[ringhold::actor(version = {})]`, ", version + 1) };
    let copy = format!("{raise}declare the old layout in the type's module (`pub mod v{version}`)");
    let Some(then) = then else {
        return format!(
            "{copy}, and unless its fields have kept their names, write {}",
            Part::State.function(version, None)
        );
    };
    let key = match (then.key_type(), now.schema.key_type()) {
        (was, is) if was.holds(is) && is.holds(was) => String::new(),
        (KeyType::Untyped, _) => " with `pub type Key = u64;`".into(),
        (was, _) => format!(" with `pub type Key = {was};`"),
    };
    let (then, now) = (without_key(then), without_key(&now.schema));
    let parts = [
        (Part::State, &then.state, &now.state),
        (Part::Message, &then.message, &now.message),
        (Part::Reply, &now.reply, &then.reply),
    ];
    let changed = parts.into_iter().filter(|(_, from, to)| from != to);
    let functions = changed.map(|(part, from, to)| match part.lost(from, to) {
        Some(_) => format!(", and write {}", part.function(version, None)),
        None => format!(", and if a meaning has changed, write {}", part.function(version, None)),
    });
    copy + &key + &functions.collect::<String>()
}

/// Returns the schema of the fields alone, which is what conversion steps work on.
pub(super) fn without_key(schema: &Schema) -> Schema {
    schema.clone().with_key(KeyType::Untyped)
}

/// Converts bytes from one layout to the other. Returns `None` if they are not a valid value.
type Convert = dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync;

impl Former {
    /// Starts the declaration of a former version in which nothing differs.
    pub fn new(version: u32) -> Former {
        Former { version, is_retired: false, key: None, state: None, message: None, reply: None }
    }

    /// Declares a version without conversion functions. `types` are its state, message and reply, each with its type in the next
    /// version, or `None` if unchanged.
    #[doc(hidden)]
    pub fn by_names(version: u32, key: Option<KeyType>, types: [Option<(Type, Type)>; 3]) -> Former {
        let step = |(from, to)| Step::by_names(from, to);
        let [state, message, reply] = types;
        let reply = reply.map(|(old, new)| step((new, old)));
        Former { version, is_retired: false, key, state: state.map(step), message: message.map(step), reply }
    }

    /// Declares that no client uses this version or an earlier one, so that their messages and replies need no counterparts.
    #[must_use]
    pub fn retired(mut self) -> Former {
        self.is_retired = true;
        self
    }

    /// Declares that the keys had another type than in the next version.
    #[must_use]
    pub fn key(mut self, key: KeyType) -> Former {
        self.key = Some(key);
        self
    }

    /// Declares that the state had the type `Old`, and has the type `New` in the next version.
    #[must_use]
    pub fn state<Old: Plain, New: Plain>(mut self, convert: Option<fn(Old) -> New>) -> Former {
        self.state = Some(Step::of::<Old, New>(convert));
        self
    }

    /// Declares that messages had the type `Old`, and have the type `New` in the next version.
    #[must_use]
    pub fn message<Old: Plain, New: Plain>(mut self, convert: Option<fn(Old) -> New>) -> Former {
        self.message = Some(Step::of::<Old, New>(convert));
        self
    }

    /// Declares the reply's types. Replies are converted backwards, for askers that know the former version.
    #[must_use]
    pub fn reply<Old: Plain, New: Plain>(mut self, convert: Option<fn(New) -> Old>) -> Former {
        self.reply = Some(Step::of::<New, Old>(convert));
        self
    }
}

impl Step {
    fn of<From: Plain, To: Plain>(convert: Option<fn(From) -> To>) -> Step {
        let convert = convert.map(|convert| {
            // The function's argument and result are on the stack.
            let stack_bytes = stack::COPIES * (From::SIZE + To::SIZE);
            let of_bytes =
                move |bytes: &[u8]| stack::with(stack_bytes, || Some(convert(*From::boxed(bytes)?).to_bytes()));
            Arc::new(of_bytes) as Arc<Convert>
        });
        Step { convert, ..Step::by_names(From::describe(), To::describe()) }
    }

    fn by_names(from: Type, to: Type) -> Step {
        Step { from, to, convert: None, function: None, direction: Direction::Forward }
    }

    /// Returns the step that converts a reply for a client of the layout `to`.
    fn back(from: Type, to: Type) -> Step {
        Step { direction: Direction::Back, ..Step::by_names(from, to) }
    }

    fn run(&self, bytes: &[u8]) -> Result<Vec<u8>, NotConverted> {
        if !self.from.accepts(bytes) {
            return Err(NotConverted::NoValue(self.from.name()));
        }
        match &self.convert {
            Some(convert) => match catch_unwind(AssertUnwindSafe(|| convert(bytes))) {
                Ok(converted) => converted.ok_or_else(|| NotConverted::NoValue(self.from.name())),
                Err(panic) => Err(NotConverted::Panicked {
                    function: self.function.clone().unwrap_or_default(),
                    text: panic_text(&*panic),
                }),
            },
            None => {
                self.direction.convert(&self.from, &self.to, bytes).map_err(|why| match (why, self.function.clone()) {
                    (Misfit::Value { path, why }, _) => NotConverted::Value { path, why },
                    (_, Some(function)) => NotConverted::NeedsFunction { of: self.to.name(), function },
                    (Misfit::Variant { path }, None) if !path.is_empty() => {
                        NotConverted::Value { path, why: "holds a variant that the new type lacks".into() }
                    }
                    (_, None) => NotConverted::NoCounterpart(self.to.name()),
                })
            }
        }
    }
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| text.to_string());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_else(|| "no message".into())
}

/// Why a value could not be converted between two versions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the variants' documentation describes their fields")]
pub enum NotConverted {
    /// The bytes are not a valid value of the named type.
    #[error("the bytes are not a valid `{0}`")]
    NoValue(String),
    /// The named target type lacks the value's variant or one of its fields.
    #[error("`{0}` lacks this variant or some of its fields")]
    NoCounterpart(String),
    /// The target type lacks the value's variant or one of its fields, and a conversion function is needed.
    #[error("`{of}` lacks this variant or some of its fields: write {function}")]
    NeedsFunction { of: String, function: String },
    /// The field's new type has no such value.
    #[error("`{path}` {why}")]
    Value { path: String, why: String },
    /// The key does not fit the other version's type of keys.
    #[error("the key does not fit `{0}`")]
    LongKey(KeyType),
    /// The conversion function panicked.
    #[error("{function} panicked: {text}")]
    Panicked { function: String, text: String },
}

/// A former version of a registered type, with all conversion steps from it to the present one.
#[derive(Clone)]
pub struct Version {
    /// The version's number.
    pub version: u32,
    /// The schema as the build with that version knew it.
    pub schema: Schema,
    /// The hash of `schema`.
    pub layout_hash: u64,
    #[doc(hidden)]
    pub packing: Packing,
    is_retired: bool,
    is_translated: bool,
    state: Vec<Step>,
    message: Vec<Step>,
    /// From the present reply to that of this version.
    reply: Vec<Step>,
    present: Arc<Schema>,
    /// The [view](super::lineage) of a layout that a deploy has replaced. Its steps lead directly to the present layout.
    view: Option<Box<Schema>>,
}

/// Converts the fields of a value of the type `from` to the type `to`, and carries its key over. Each type comes with its key.
fn convert_keyed(
    from: (&Type, KeyType),
    to: (&Type, KeyType),
    steps: &[Step],
    value: &[u8],
) -> Result<Vec<u8>, NotConverted> {
    let ((of, key), (to, to_key)) = (from, to);
    let fields_bytes = of.key_at(key).unwrap_or(of.size());
    let no_value = || NotConverted::NoValue(of.name());
    let key = unpadded(value.get(fields_bytes..of.size()).ok_or_else(no_value)?);
    let mut converted = run(steps, if of.grows() { value } else { &value[..fields_bytes] })?;
    let Some(key_at) = to.key_at(to_key) else { return Ok(converted) };
    if key.len() > to_key.bytes() {
        return Err(NotConverted::LongKey(to_key));
    }
    if to.grows() {
        // The key precedes the tail.
        let fields = std::mem::replace(&mut converted, vec![0; to.size()]);
        if steps.is_empty() && !of.accepts(&fields) {
            return Err(no_value());
        }
        let mut out = Out::new(&mut converted);
        out.put_copy(to, &fields);
        out.check().map_err(|why| NotConverted::Value { path: to.name(), why: format!("is too large: {why}") })?;
    } else {
        converted.resize(to.size(), 0);
    }
    converted[key_at..][..key.len()].copy_from_slice(key);
    Ok(converted)
}

/// Converts a message of the schema `from` to `to`, and keeps its trailer.
fn convert_message(from: &Schema, to: &Schema, steps: &[Step], message: &[u8]) -> Result<Vec<u8>, NotConverted> {
    let (value, trailer) = split(&from.message, message)?;
    if trailer.len() > TRAILER_BYTES {
        return Err(NotConverted::NoValue(from.message.name()));
    }
    let converted = convert_keyed((&from.message, from.key_type()), (&to.message, to.key_type()), steps, &value)?;
    packed(&to.message, &converted, trailer)
}

/// Packs a converted message or reply, and appends its trailer.
fn packed(of: &Type, value: &[u8], trailer: &[u8]) -> Result<Vec<u8>, NotConverted> {
    let packed = payload::pack(of, value);
    if of.grows() && packed.len() > VALUE_BYTES_MAX {
        let why = format!("would take {} bytes, and the limit is {VALUE_BYTES_MAX}", packed.len());
        return Err(NotConverted::Value { path: of.name(), why });
    }
    Ok([&packed, trailer].concat())
}

impl Version {
    /// Returns the former versions of a type, the newest first.
    #[doc(hidden)]
    pub fn all(schema: &Schema, mut formers: Vec<Former>) -> Vec<Version> {
        formers.sort_by_key(|former| std::cmp::Reverse(former.version));
        let mut versions: Vec<Version> = Vec::new();
        // For each part, the nearest later version that has it.
        let mut later = [None; 3];
        let present = Arc::new(schema.clone());
        for former in formers {
            let mut named = |step: Option<Step>, part: Part| {
                let step = step?;
                let function = part.function(former.version, later[part as usize].replace(former.version));
                let direction = if part == Part::Message { Direction::Strict } else { step.direction };
                Some(Step { function: Some(function), direction, ..step })
            };
            let next = versions.last();
            let is_retired = former.is_retired || next.is_some_and(|next| next.is_retired);
            let next_schema = next.map_or(schema, |next| &next.schema);
            let (key, mut schema) = (former.key.unwrap_or(next_schema.key_type()), without_key(next_schema));
            let steps = |of: fn(&Version) -> &Vec<Step>| next.map_or(Vec::new(), |next| of(next).clone());
            let (mut state, mut message, mut reply) = (steps(|v| &v.state), steps(|v| &v.message), steps(|v| &v.reply));
            if let Some(step) = named(former.state, Part::State) {
                schema.state = step.from.clone();
                state.insert(0, step);
            }
            if let Some(step) = named(former.message, Part::Message) {
                schema.message = step.from.clone();
                message.insert(0, step);
            }
            if let Some(step) = named(former.reply, Part::Reply) {
                schema.reply = step.to.clone();
                reply.push(step);
            }
            let schema = schema.with_key(key);
            let layout_hash = schema.layout_hash();
            versions.push(Version {
                version: former.version,
                packing: Packing::of(&schema.state),
                schema,
                layout_hash,
                is_retired,
                is_translated: false,
                state,
                message,
                reply,
                present: present.clone(),
                view: None,
            });
        }
        versions
    }

    /// Returns a version that is converted to the layout `now` through its view.
    pub(super) fn direct(version: u32, schema: Schema, view: Schema, now: &Schema) -> Version {
        let fields = without_key(now);
        let needed = |step: Step| Vec::from_iter((step.from != step.to).then_some(step));
        Version {
            version,
            layout_hash: schema.layout_hash(),
            packing: Packing::of(&schema.state),
            schema,
            is_retired: true,
            is_translated: false,
            state: needed(Step::by_names(view.state.clone(), fields.state)),
            message: needed(Step::by_names(view.message.clone(), fields.message)),
            reply: needed(Step::back(fields.reply, view.reply.clone())),
            present: Arc::new(now.clone()),
            view: Some(Box::new(view)),
        }
    }

    /// Treats a declared version as the layout of an early [translation](super::translated).
    #[doc(hidden)]
    pub fn set_translated(&mut self) {
        self.is_translated = true;
        for (steps, part) in [(&mut self.state, Part::State), (&mut self.message, Part::Message)] {
            for step in steps {
                step.from = upgraded(&step.from, &step.to, part);
            }
        }
    }

    pub(super) fn is_translated(&self) -> bool {
        self.is_translated
    }

    /// Returns whether a deploy has replaced this layout. The numbers of such versions have no order.
    #[doc(hidden)]
    pub fn is_direct(&self) -> bool {
        self.view.is_some()
    }

    /// Returns false if a deploy has replaced this layout while it had no actors, with one that can hold no such state.
    #[doc(hidden)]
    pub fn converts_states(&self) -> bool {
        self.view.as_ref().is_none_or(|view| !refuses_every_value(&view.state))
    }

    /// Returns whether the conversion of a state can fail because of its values.
    #[doc(hidden)]
    pub fn may_refuse_states(&self) -> bool {
        self.state.iter().any(|step| step.to.grows() || depends_on_values(&step.from, &step.to))
    }

    /// Returns this version's fields, under their present names if those are known.
    fn fields(&self) -> Schema {
        self.view.as_deref().cloned().unwrap_or_else(|| without_key(&self.schema))
    }

    /// Returns whether this version is [retired](Former::retired).
    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// If a conversion by field names would lose data, describes that data and the missing conversion function.
    pub(crate) fn lost(&self) -> Option<(String, String)> {
        let (was, is) = (self.schema.key_type(), self.present.key_type());
        if was.is_stored() && !is.holds(was) {
            let remedy = format!("`key = {was}` again, and import the actors into a new type");
            return Some((format!("its keys were {was} and are {is}"), remedy));
        }
        let steps = [
            (self.state.first(), Part::State),
            (self.message.first().filter(|_| !self.is_retired), Part::Message),
            (self.reply.last().filter(|_| !self.is_retired), Part::Reply),
        ];
        steps.into_iter().find_map(|(step, part)| {
            let step = step.filter(|step| step.convert.is_none())?;
            Some((part.lost(&step.from, &step.to)?, step.function.clone()?))
        })
    }

    /// If a client of this version would send a message without a field that is needed now, describes that field and the remedies.
    pub(crate) fn incomplete_message(&self) -> Option<(String, String)> {
        let step = self.message.first().filter(|step| step.convert.is_none() && !self.is_retired)?;
        let added = first_required(&step.from, &step.to)?;
        Some((format!("it {added}"), format!("`#[default(..)]` before that field, or {}", step.function.as_ref()?)))
    }

    /// Converts a state of this version to the present version.
    ///
    /// # Errors
    /// If the bytes are not such a state, or the conversion panics.
    pub fn state(&self, state: &[u8]) -> Result<Vec<u8>, NotConverted> {
        let now = (&self.present.state, self.present.key_type());
        if !now.1.is_stored() {
            return run(&self.state, state);
        }
        convert_keyed((&self.schema.state, self.schema.key_type()), now, &self.state, state)
    }

    /// Like [`Version::state`], for the state in a record.
    #[doc(hidden)]
    pub fn stored_state(&self, state: Stored<'_>) -> Result<Vec<u8>, NotConverted> {
        let invalid = |_| NotConverted::NoValue(self.schema.state.name());
        self.state(self.packing.plain(state, &mut Vec::new()).map_err(invalid)?)
    }

    /// Converts a message of this version to the present version.
    ///
    /// # Errors
    /// As [`Version::state`].
    pub fn message(&self, message: &[u8]) -> Result<Vec<u8>, NotConverted> {
        convert_message(&self.schema, &self.present, &self.message, message)
    }

    /// Converts a reply back to this version.
    ///
    /// # Errors
    /// As [`Version::state`]. Also if this version had no such variant.
    pub fn reply(&self, reply: &[u8]) -> Result<Vec<u8>, NotConverted> {
        match self.reply.first() {
            Some(_) => self.reply_by(&self.reply, &self.present.reply, reply),
            None => Ok(reply.to_vec()),
        }
    }

    /// Converts a reply of the later version `then` back to this version.
    ///
    /// # Errors
    /// As [`Version::reply`].
    pub fn reply_from(&self, then: &Version, reply: &[u8]) -> Result<Vec<u8>, NotConverted> {
        if self.is_direct() {
            return self.reply_by(&[Step::back(then.fields().reply, self.fields().reply)], &then.schema.reply, reply);
        }
        // The conversion to this version passes through the later ones.
        self.reply_by(&self.reply[then.reply.len()..], &then.schema.reply, reply)
    }

    /// Converts a reply of the layout `of` to this version, and keeps the bytes that follow it, such as the asker.
    fn reply_by(&self, steps: &[Step], of: &Type, reply: &[u8]) -> Result<Vec<u8>, NotConverted> {
        let (value, trailer) = split(of, reply)?;
        packed(&self.schema.reply, &run(steps, &value)?, trailer)
    }

    /// Converts a reply of this version to the layout of a later one, by the names of its fields.
    ///
    /// # Errors
    /// As [`Version::message_for_then`]. Also if a conversion function may have changed the meaning of a field.
    #[doc(hidden)]
    pub fn reply_for_later(&self, reply: &[u8], later: &Type) -> Result<Vec<u8>, NotConverted> {
        if self.schema.reply != *later && self.reply.iter().any(|step| step.convert.is_some()) {
            return Err(NotConverted::NoCounterpart(later.name()));
        }
        let needs_defaults = self.view.as_ref().is_none_or(|view| view.name == NEEDS_DEFAULTS);
        let step = if needs_defaults { Step::back } else { Step::by_names };
        let converted = step(self.fields().reply, later.clone()).run(&split(&self.schema.reply, reply)?.0)?;
        packed(later, &converted, &[])
    }

    /// Returns whether converting a message may change more than its layout: a function takes part, or it loses or renames something.
    #[doc(hidden)]
    pub fn changes_messages(&self) -> bool {
        self.message.iter().any(|step| step.convert.is_some())
            || self.view.as_ref().is_some_and(|view| !has_same_names(&self.schema.message, &view.message))
    }

    /// Converts a message back to this version, by the names of its fields.
    ///
    /// # Errors
    /// As [`Version::state`]. Also if a part of it has no counterpart.
    pub fn message_for_then(&self, message: &[u8], now: &Schema) -> Result<Vec<u8>, NotConverted> {
        let step = Step::by_names(without_key(now).message, self.fields().message);
        convert_message(now, &self.schema, &[step], message)
    }
}

/// Returns whether a view has the names of its layout, apart from variants that are gone.
fn has_same_names(ty: &Type, view: &Type) -> bool {
    let fields = |fields: &[Field], view: &[Field]| {
        fields.iter().zip(view).all(|(field, view)| field.name == view.name && has_same_names(&field.ty, &view.ty))
    };
    match (ty, view) {
        (Type::Array(item, _), Type::Array(view, _)) => has_same_names(item, view),
        (Type::Enum(ty), Type::Enum(view)) => ty.variants.iter().zip(&view.variants).all(|(variant, view)| {
            view.name == GONE || variant.name == view.name && fields(&variant.fields, &view.fields)
        }),
        _ => fields(ty.fields(), view.fields()),
    }
}

fn split<'a>(of: &Type, bytes: &'a [u8]) -> Result<(Cow<'a, [u8]>, &'a [u8]), NotConverted> {
    payload::split(of, bytes).map_err(|_| NotConverted::NoValue(of.name()))
}

fn run(steps: &[Step], bytes: &[u8]) -> Result<Vec<u8>, NotConverted> {
    steps.iter().try_fold(bytes.to_vec(), |bytes, step| step.run(&bytes))
}
