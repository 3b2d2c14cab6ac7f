//! The actor types a binary can run.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::ptr::NonNull;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::actor::{Actor, Context, Fault, FaultKind, MessageOf};
use crate::asker::{self, waiting_in};
use crate::cause::Causes;
use crate::event;
use crate::former::Version;
use crate::handler::random::Dice;
use crate::heap::Excess;
use crate::id::{ActorId, TypeId, claim_key, fnv1a, reserved};
use crate::message::{Header, PLAIN_BYTES_MAX, VALUE_BYTES_MAX, slot_bytes_for};
use crate::outbox::{Outbox, RunFlags};
use crate::plain::Plain;
use crate::schema::Schema;
use crate::schema::lineage::Lineage;
use crate::schema::packed::payload::{self, Codec};
use crate::schema::packed::{PLAIN_STATE_BYTES_MAX, Packing, Stored};
use crate::tenant::Tenant;
use crate::timer;

/// A registered actor type: its layout and its code, without the Rust type.
#[derive(Clone)]
pub struct ActorType {
    /// The names, types and offsets of the state, messages and replies.
    pub schema: Schema,
    /// The type's id, without a tenant's mark.
    pub type_id: TypeId,
    /// See [`Schema::layout_hash`].
    pub layout_hash: u64,
    /// See [`Actor::VERSION`].
    pub version: u32,
    /// The former versions, the newest first.
    pub formers: Vec<Version>,
    /// The module's name, by which device code refers to it.
    pub module: &'static str,
    /// The size of a state, with its key.
    pub state_bytes: usize,
    /// The size of a message's layout, with its key.
    pub message_bytes: usize,
    /// The size of a reply's layout.
    pub reply_bytes: usize,
    /// The size of an [event] that is not packed, if the type emits any.
    pub event_bytes: Option<usize>,
    /// See [`Actor::RECEIVERS`].
    pub receivers: &'static [TypeId],
    /// See [`Actor::UNDOES_EFFECTS`].
    pub undoes_effects: bool,
    /// See [`Actor::DEFERS`].
    pub defers: bool,
    /// See [`Actor::STACK_BYTES`].
    pub stack_bytes: usize,
    /// See [`Actor::CUDA_SPARE_BYTES`].
    pub cuda_spare_bytes: usize,
    /// See [`Actor::CUDA_TYPES`].
    pub cuda_types: &'static str,
    /// See [`Actor::CUDA_FUNCTIONS`].
    pub cuda_functions: &'static str,
    /// See [`Actor::LOG_LINES`].
    pub log_lines: &'static [&'static str],
    #[doc(hidden)]
    pub causes: Causes,
    #[doc(hidden)]
    pub askers_in: AskersIn,
    #[doc(hidden)]
    pub askers_in_state: AskersIn,
    /// `None` if the messages cannot contain timers.
    #[doc(hidden)]
    pub has_timer: Option<HasTimer>,
    #[doc(hidden)]
    pub run: Run,
    #[doc(hidden)]
    pub store: Store,
    #[doc(hidden)]
    pub load: Load,
    /// The encoded state of a new actor, unless that is zeroed memory.
    #[doc(hidden)]
    pub initial: Option<Arc<[u8]>>,
    #[doc(hidden)]
    pub packing: Arc<Packing>,
    #[doc(hidden)]
    pub messages: Arc<Codec>,
    #[doc(hidden)]
    pub replies: Arc<Codec>,
    /// Whether a state in memory has its fields at the offsets of the schema.
    #[doc(hidden)]
    pub has_c_layout: bool,
    /// Set if the handler uses texts or collections that grow.
    #[doc(hidden)]
    pub heap: Option<HeapUse>,
}

/// Describes a handler that uses the [heap](crate::heap).
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct HeapUse {
    /// The line that is reported for a state that has grown too large.
    pub handler_line: u32,
}

/// Returns the waiting askers in the fields of an encoded message or state.
#[doc(hidden)]
pub type AskersIn = Arc<dyn Fn(&[u8]) -> Vec<ActorId> + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// Returns whether an encoded message contains a timer that is set.
#[doc(hidden)]
pub type HasTimer = Arc<dyn Fn(&[u8]) -> bool + Send + Sync + UnwindSafe + RefUnwindSafe>;

/// Runs one message over the state at the pointer; on a fault the state is as before. `number` counts the actor's messages from 1.
///
/// # Safety
/// `state` is an aligned, valid state of the type, in `state_bytes` that nothing else refers to. A payload follows
/// `message`, which has the type's message size unless that layout grows, and neither header nor payload changes during the call.
#[doc(hidden)]
pub type Run = unsafe extern "C-unwind" fn(
    state: *mut u8,
    message: NonNull<Header>,
    number: u64,
    outbox: &mut Outbox,
) -> RunResult;

/// Encodes `state` into `to`. Padding is left unchanged.
///
/// # Safety
/// `state` is an aligned, valid state of the type, and `to` is valid for writes of the type's `state_bytes`.
#[doc(hidden)]
pub type Store = unsafe extern "C-unwind" fn(state: *const u8, to: *mut u8);

/// Decodes the bytes into the state. Returns false if they are invalid; the state is then invalid too.
///
/// # Safety
/// `state` is aligned and valid for writes of a state of the type; `bytes` has the type's `state_bytes`.
#[doc(hidden)]
pub type Load = unsafe extern "C-unwind" fn(bytes: *const u8, state: *mut u8) -> bool;

/// The result of running a message. It is one word, so that it is returned in a register. A fault has the layout of `Fault`
/// in `kernels/cuda/types.cuh`.
#[derive(Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
#[repr(transparent)]
pub struct RunResult(pub u64);

impl RunResult {
    /// The handler ran to completion.
    pub const DONE: RunResult = RunResult(0);
    /// The payload is not a message of the type; the handler did not run.
    pub const MALFORMED: RunResult = RunResult(1 << 63);

    /// Returns the result of a run that ended in this fault.
    pub fn fault(fault: Fault) -> RunResult {
        RunResult((fault.line as u64) << 8 | fault.kind as u64)
    }

    /// Returns the result of a run that has exceeded a limit of its heap. The line is still to be added.
    pub fn excess(excess: Excess) -> RunResult {
        RunResult::DONE.with_check(excess as u8)
    }

    /// Returns the limit and the line, if the run has exceeded a limit of its heap.
    pub fn as_excess(self) -> Option<(Excess, u32)> {
        Excess::from_check(self.check()).filter(|_| self.0 & 7 == 0).map(|excess| (excess, (self.0 >> 8) as u32))
    }

    /// Adds the [number](crate::cause::Site::check) of the check that has failed.
    #[must_use]
    pub fn with_check(self, check: u8) -> RunResult {
        RunResult(self.0 | u64::from(check << 3))
    }

    /// Returns the number of the check that has failed.
    pub fn check(self) -> u8 {
        self.0 as u8 >> 3
    }

    /// Returns the fault, if the run ended in one.
    pub fn as_fault(self) -> Option<Fault> {
        use FaultKind::*;
        let kinds = [DivisionByZero, IndexOutOfBounds, ClampBounds, KeyCollision, Assertion, Overflow, Exception];
        let kind = kinds.into_iter().find(|kind| *kind as u64 == self.0 & 7)?;
        Some(Fault { kind, line: (self.0 >> 8) as u32 })
    }
}

impl ActorType {
    /// Describes the actor type `A`.
    pub fn of<A: Actor>() -> ActorType {
        let schema = A::schema();
        // The runtime passes messages and replies by value.
        let large_bytes: usize =
            [A::Message::SIZE, A::Reply::SIZE].into_iter().filter(|bytes| *bytes > PLAIN_BYTES_MAX).sum();
        ActorType {
            type_id: A::TYPE,
            layout_hash: schema.layout_hash(),
            version: A::VERSION,
            formers: Version::all(&schema, A::formers()),
            module: A::MODULE,
            state_bytes: A::State::SIZE + A::KEY.room(A::State::ALIGN),
            message_bytes: A::Message::PAYLOAD_BYTES,
            reply_bytes: A::Reply::SIZE,
            event_bytes: A::EMITS.then_some(event::payload_bytes(A::Reply::SIZE, A::KEY.bytes())),
            receivers: A::RECEIVERS,
            undoes_effects: A::UNDOES_EFFECTS,
            defers: A::DEFERS,
            stack_bytes: A::STACK_BYTES + crate::stack::COPIES * large_bytes,
            cuda_spare_bytes: A::CUDA_SPARE_BYTES,
            cuda_types: A::CUDA_TYPES,
            cuda_functions: A::CUDA_FUNCTIONS,
            log_lines: A::LOG_LINES,
            causes: Causes::of(A::CHECKS),
            askers_in: Arc::new(askers_in::<A::Message>),
            askers_in_state: Arc::new(askers_in::<A::State>),
            has_timer: A::Message::HAS_ASKERS.then(|| Arc::new(timer::is_in::<A::Message>) as HasTimer),
            run: run::<A>,
            store: store::<A>,
            load: load::<A>,
            initial: (!A::State::IS_ZEROED || schema.state.has_defaults()).then(|| schema.state.initial().into()),
            packing: Arc::new(Packing::of(&schema.state)),
            messages: Arc::new(Codec::of(&schema.message)),
            replies: Arc::new(Codec::of(&schema.reply)),
            has_c_layout: A::State::IS_ZEROED,
            heap: None,
            schema,
        }
    }

    /// Hashes the handler's code, including its constants and line numbers. Only hashes of the same release of Ringhold
    /// are comparable.
    pub fn code_hash(&self) -> u64 {
        fnv1a([self.cuda_types, self.cuda_functions].concat().as_bytes())
    }

    /// Returns the waiting askers of an encoded message: those in its fields, and that of a forwarded ask.
    #[doc(hidden)]
    pub fn askers_of(&self, payload: &[u8]) -> (Vec<ActorId>, Option<ActorId>) {
        let message = self.messages.unpack(payload).unwrap_or_default();
        let trailer = payload::trailer(payload, self.message_bytes).filter(|_| message.len() >= self.message_bytes);
        let Some(trailer) = trailer else { return (Vec::new(), None) };
        ((self.askers_in)(&message), trailer.try_into().ok().map(asker::decode_trailer))
    }

    /// Returns the former version that had this layout.
    pub fn former(&self, layout_hash: u64) -> Option<&Version> {
        self.formers.iter().find(|former| former.layout_hash == layout_hash)
    }

    /// Returns whether states of this layout can be loaded.
    #[doc(hidden)]
    pub fn loads_states(&self, layout_hash: u64) -> bool {
        self.layout_hash == layout_hash || self.former(layout_hash).is_some_and(Version::converts_states)
    }

    /// Returns the version with this layout, if it is the present one or a former one.
    pub fn version_of(&self, layout_hash: u64) -> Option<u32> {
        match self.layout_hash == layout_hash {
            true => Some(self.version),
            false => self.former(layout_hash).map(|former| former.version),
        }
    }
}

fn askers_in<T: Plain>(bytes: &[u8]) -> Vec<ActorId> {
    if !T::HAS_ASKERS {
        return Vec::new();
    }
    crate::stack::with(crate::stack::COPIES * T::SIZE, || {
        T::boxed(bytes).map_or(Vec::new(), |value| waiting_in(&*value))
    })
}

/// # Safety
/// As [`Run`] says.
unsafe extern "C-unwind" fn run<A: Actor>(
    state: *mut u8,
    message: NonNull<Header>,
    number: u64,
    outbox: &mut Outbox,
) -> RunResult {
    // SAFETY: the caller's.
    let (state, key, header, payload) = unsafe {
        let payload = std::slice::from_raw_parts(message.add(1).as_ptr().cast::<u8>(), A::Message::PAYLOAD_BYTES);
        let key = std::slice::from_raw_parts_mut(state.add(A::State::SIZE), A::KEY.bytes());
        (&mut *state.cast::<A::State>(), key, message.as_ref(), payload)
    };
    // SAFETY: the payload has the size of a message.
    let Some(message) = (unsafe { A::Message::read(payload.as_ptr()) }) else { return RunResult::MALFORMED };
    let dice = Dice::new(number, payload);
    let has_askers = A::State::HAS_ASKERS || A::Message::HAS_ASKERS;
    // A right to answer is only valid if it comes from an actor.
    if A::Message::HAS_ASKERS && header.from().is_client() && !waiting_in(&message).is_empty() {
        return RunResult::MALFORMED;
    }
    if let Err(collision) = claim_key(key, &payload[A::Message::SIZE..][..A::KEY.bytes()]) {
        return RunResult::fault(collision);
    }
    let had = if A::State::HAS_ASKERS { Some(waiting_in(state)) } else { None };
    let mut context = Context::new(header, key, outbox, dice);
    if let Err(fault) = A::handle(state, message, &mut context) {
        return RunResult::fault(fault).with_check(context.failed_check);
    }
    if has_askers || outbox.done.any(RunFlags::TAKEN) {
        let had = had.into_iter().flatten().chain(waiting_in(&message)).collect();
        asker::settle(header, had, waiting_in(state), outbox);
    }
    RunResult::DONE
}

/// # Safety
/// As [`Store`] says.
unsafe extern "C-unwind" fn store<A: Actor>(state: *const u8, to: *mut u8) {
    // SAFETY: the caller's.
    unsafe {
        (*state.cast::<A::State>()).write(to);
        to.add(A::State::SIZE).copy_from(state.add(A::State::SIZE), A::KEY.bytes());
    }
}

/// # Safety
/// As [`Load`] says.
unsafe extern "C-unwind" fn load<A: Actor>(bytes: *const u8, state: *mut u8) -> bool {
    // SAFETY: the caller's.
    unsafe {
        state.add(A::State::SIZE).copy_from(bytes.add(A::State::SIZE), A::KEY.bytes());
        A::State::read_into(bytes, state.cast())
    }
}

/// The actor types that a binary can run, in the order registered.
#[derive(Clone, Default)]
pub struct Registry {
    types: Vec<ActorType>,
    /// The type's index and the tenant, for each id that a type has.
    by_id: HashMap<TypeId, (usize, Tenant)>,
    /// The file with the compiled types of a source file, and their places in `types`.
    compiled_source: Option<Arc<OwnedFd>>,
    source_places: std::ops::Range<usize>,
    source_text: Option<SourceText>,
    /// The types that were registered as `fast`.
    fast: Vec<TypeId>,
}

/// A source file as its cluster keeps it.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceText {
    /// The file's name, without its directory.
    pub file: String,
    pub text: String,
    /// The packed [`Lineage`] that a deploy has given the text. It is empty for a node's own file.
    pub lineage: Vec<u8>,
}

/// Why a type was not registered.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the variants' documentation describes their fields")]
pub enum Error {
    /// The type with this name is already registered.
    #[error("actor type `{0}` is registered twice: register each module once")]
    Twice(String),
    /// The names of these two types hash to the same id, or the second name hashes to a reserved id.
    #[error("actor types `{0}` and `{1}` have the same type id: rename one with `#[ringhold::actor(name = \"…\")]`")]
    SameId(String, String),
    /// Two types are modules with the same name. The fields are the two types and the module.
    #[error(
        "actor types `{0}` and `{1}` are both modules named `{2}`, which device code cannot tell apart: rename one module"
    )]
    SameModule(String, String, String),
    /// A former version has the same layout as a later one.
    #[error(
        "version {version} of actor type `{name}` has the same layout as a later version, so their states cannot be told apart: \
         remove `mod v{version}`, or rename the field whose meaning has changed and convert it there with `pub fn state(old: \
         State) -> super::State`"
    )]
    SameLayout { name: String, version: u32 },
    /// Converting a former version by field names would lose data, so it needs a conversion function.
    #[error(
        "cannot convert version {version} of actor type `{name}` to the next version by field names: {what}. Write {function}"
    )]
    Loses { name: String, version: u32, what: String, function: String },
    /// The registry already contains [`TYPES_MAX`] types.
    #[error("cannot register actor type `{0}`: a binary can have at most {TYPES_MAX} types")]
    TooMany(String),
    /// The state is larger than [`STATE_BYTES_MAX`].
    #[error(
        "the state of actor type `{name}` takes {bytes} bytes, and the limit is {STATE_BYTES_MAX} (16 MiB), because an actor is \
         checkpointed and moved as a whole: make its arrays shorter, or divide it among several actors"
    )]
    StateTooLarge { name: String, bytes: usize },
}

/// An actor type whose values are too large for a device.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TooLarge(pub String);

/// The maximum size of an actor's state.
pub const STATE_BYTES_MAX: usize = 16 << 20;

/// The bytes that a device stores for each actor in addition to its state.
pub const ACTOR_OVERHEAD_BYTES: usize = 32;

/// The maximum number of actor types in one binary.
pub const TYPES_MAX: usize = 1024;

/// Checks that no tenant's actors of this type would have a [`reserved`] id.
#[doc(hidden)]
pub fn check_id(name: &str, id: TypeId) -> Result<(), Error> {
    match reserved::conflict(id) {
        Some(purpose) => Err(Error::SameId(format!("(reserved for {purpose})"), name.into())),
        None => Ok(()),
    }
}

/// Checks that the former versions of a type can be told apart, and converted without loss.
#[doc(hidden)]
pub fn check_formers(name: &str, layout_hash: u64, formers: &[Version]) -> Result<(), Error> {
    let mut later = vec![layout_hash];
    for former in formers {
        if later.contains(&former.layout_hash) {
            return Err(Error::SameLayout { name: name.into(), version: former.version });
        }
        later.push(former.layout_hash);
    }
    match formers.iter().find_map(|of| Some((of.version, of.lost()?))) {
        Some((version, (what, function))) => Err(Error::Loses { name: name.into(), version, what, function }),
        None => Ok(()),
    }
}

impl Registry {
    /// Creates an empty registry.
    pub fn new() -> Registry {
        Registry::default()
    }

    /// Adds an actor type. Its grade is `committed`, unless the node's `actors.fast` names it.
    ///
    /// # Errors
    /// If the type conflicts with a registered one or exceeds a limit, or a former version cannot be converted. See [`Error`].
    pub fn register<A: Actor>(&mut self) -> Result<&mut Registry, Error> {
        let new = ActorType::of::<A>();
        // In a source file, such messages become dead letters instead, because a stored program must still load.
        if let Some((version, (what, function))) =
            new.formers.iter().find_map(|of| Some((of.version, of.incomplete_message()?)))
        {
            return Err(Error::Loses { name: new.schema.name, version, what, function });
        }
        self.add(new)
    }

    /// Adds an actor type of the grade `fast`: its replies do not wait for a disk, so a crash can undo them. A node's
    /// `actors.committed` overrides this.
    ///
    /// # Errors
    /// The same as for [`Registry::register`].
    pub fn register_fast<A: Actor>(&mut self) -> Result<&mut Registry, Error> {
        self.register::<A>()?.fast.push(A::TYPE);
        Ok(self)
    }

    /// Returns whether a type was added with [`Registry::register_fast`].
    #[doc(hidden)]
    pub fn is_fast(&self, type_id: TypeId) -> bool {
        self.fast.contains(&type_id)
    }

    /// Adds the types of a source file. Device hosts in other processes load the same types from `compiled`.
    #[doc(hidden)]
    pub fn add_source(&mut self, types: Vec<ActorType>, compiled: Option<OwnedFd>) -> Result<(), Error> {
        assert!(self.source_places.is_empty(), "a registry has one source file");
        let first = self.types.len();
        types.into_iter().try_for_each(|new| self.add(new).map(drop))?;
        self.compiled_source = compiled.map(Arc::new);
        self.source_places = first..self.types.len();
        Ok(())
    }

    /// Gives the types of the source file the versions that their deploys have recorded, instead of the declared ones.
    #[doc(hidden)]
    pub fn follow(&mut self, lineage: &Lineage) {
        for of in &mut self.types[self.source_places.clone()] {
            if let Some((version, formers)) = lineage.versions(&of.schema) {
                of.version = version;
                of.formers = formers;
            }
        }
    }

    /// Returns whether a deploy has chosen the types.
    #[doc(hidden)]
    pub fn has_lineage(&self) -> bool {
        self.source_text.as_ref().is_some_and(|source| !source.lineage.is_empty())
    }

    /// Stores the text from which the source types were compiled.
    #[doc(hidden)]
    pub fn set_source_text(&mut self, source: SourceText) {
        self.source_text = Some(source);
    }

    /// Returns the text that was given to [`Registry::set_source_text`].
    #[doc(hidden)]
    pub fn source_text(&self) -> Option<&SourceText> {
        self.source_text.as_ref()
    }

    /// Returns the types that come from a source file.
    #[doc(hidden)]
    pub fn source_types(&self) -> &[ActorType] {
        &self.types[self.source_places.clone()]
    }

    /// Returns the file that was given to [`Registry::add_source`].
    #[doc(hidden)]
    pub fn compiled_source(&self) -> Option<BorrowedFd<'_>> {
        self.compiled_source.as_ref().map(|compiled| compiled.as_fd())
    }

    fn add(&mut self, new: ActorType) -> Result<&mut Registry, Error> {
        let name = new.schema.name.clone();
        if new.state_bytes > STATE_BYTES_MAX {
            return Err(Error::StateTooLarge { name, bytes: new.state_bytes });
        }
        check_id(&name, new.type_id)?;
        let ids = || Tenant::all().map(|tenant| (new.type_id.of_tenant(tenant), tenant));
        if let Some(old) = ids().find_map(|(id, _)| self.get(id)) {
            let same_name = old.schema.name == name;
            return Err(if same_name { Error::Twice(name) } else { Error::SameId(old.schema.name.clone(), name) });
        }
        if let Some(old) = self.types.iter().find(|old| old.module == new.module) {
            return Err(Error::SameModule(old.schema.name.clone(), name, new.module.into()));
        }
        check_formers(&name, new.layout_hash, &new.formers)?;
        if self.types.len() == TYPES_MAX {
            return Err(Error::TooMany(name));
        }
        let place = self.types.len();
        self.by_id.extend(ids().map(|(id, tenant)| (id, (place, tenant))));
        self.types.push(new);
        Ok(self)
    }

    /// Returns the type with this id, for any tenant.
    pub fn get(&self, type_id: TypeId) -> Option<&ActorType> {
        self.index_of(type_id).map(|index| &self.types[index])
    }

    /// Returns a type for modification before any device exists. Tests use this to replace the generated code with code that no
    /// handler could contain.
    pub fn get_mut(&mut self, type_id: TypeId) -> Option<&mut ActorType> {
        self.index_of(type_id).map(|index| &mut self.types[index])
    }

    /// Returns whether a state is plain, although its type packs.
    #[doc(hidden)]
    #[inline]
    pub fn would_pack(&self, type_id: TypeId, state: Stored<'_>) -> bool {
        matches!(state, Stored::Plain(plain) if plain.len() > PLAIN_STATE_BYTES_MAX)
            && self.get(type_id).is_some_and(|of| of.packing.is_used())
    }

    /// Returns the type with this registered name.
    pub fn by_name(&self, name: &str) -> Option<&ActorType> {
        self.types.iter().find(|t| t.schema.name == name)
    }

    /// Returns all types, in the order of registration.
    pub fn types(&self) -> &[ActorType] {
        &self.types
    }

    /// Returns the stack that any of the handlers may need for large values.
    pub fn stack_bytes(&self) -> usize {
        self.types.iter().map(|t| t.stack_bytes).max().unwrap_or(0)
    }

    /// Checks that no message or event exceeds [`VALUE_BYTES_MAX`]. The error names the largest.
    pub fn check_values(&self) -> Result<(), TooLarge> {
        let sizes = |of: &ActorType| [of.message_bytes, of.event_bytes.map_or(0, |_| of.reply_bytes), 0];
        self.check_sizes(sizes, VALUE_BYTES_MAX, ("", ""))
    }

    /// Checks that a ring kernel's slots with `room` for a payload hold every message and event that a handler cannot take back.
    ///
    /// A handler that uses the heap is undone if it sends too much. Any other handler may still send the variants with declared sizes
    /// of a layout that grows, and packing can double those.
    pub fn check_slots(&self, room: usize) -> Result<(), TooLarge> {
        let all_use_heaps = self.types.iter().all(|of| of.heap.is_some());
        let packed_max = |bytes| if all_use_heaps { 0 } else { 2 * bytes + payload::KEY_AT + asker::TRAILER_BYTES };
        let sizes = |of: &ActorType| {
            let messages = if of.messages.grows() { packed_max(of.message_bytes) } else { of.message_bytes };
            // Beside types that grow, a CPU fallback accepts asks for longer replies, which the ring kernel could then restore.
            let replies = match (of.replies.grows(), self.grows()) {
                (true, _) => packed_max(of.reply_bytes),
                (false, true) => of.reply_bytes,
                (false, false) => 0,
            };
            [messages, of.event_bytes.filter(|_| !of.replies.grows()).unwrap_or(0), replies]
        };
        self.check_sizes(sizes, room, (" on a GPU", ", or give the node only CPU devices"))
    }

    /// Returns whether any type uses a value that grows.
    #[doc(hidden)]
    pub fn grows(&self) -> bool {
        self.types.iter().any(|of| of.heap.is_some())
    }

    fn check_sizes(
        &self,
        sizes: impl Fn(&ActorType) -> [usize; 3],
        room: usize,
        (place, remedy): (&'static str, &'static str),
    ) -> Result<(), TooLarge> {
        let all = self
            .types
            .iter()
            .flat_map(|of| ["messages", "events", "replies"].into_iter().zip(sizes(of)).map(move |size| (of, size)));
        match all.min_by_key(|(_, (_, bytes))| Reverse(*bytes)) {
            Some((of, (what, bytes))) if bytes > room => Err(TooLarge(format!(
                "the {what} of actor type `{}` take {bytes} bytes, and the limit{place} is {room}: make the largest variant \
                     smaller{remedy}",
                of.schema.name
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the size of the slots that a ring kernel needs for these types, or `least` if that is more. Values that no slot holds
    /// do not count.
    pub fn slot_bytes(&self, least: u32) -> u32 {
        let asker_bytes = if self.types.iter().any(|of| of.defers) { asker::TRAILER_BYTES } else { 0 };
        let mut slot_bytes = least as usize;
        for of in &self.types {
            // During a rolling upgrade, a shard can arrive with the unsent events of a declared version.
            let declared = of.formers.iter().filter(|former| of.event_bytes.is_some() && !former.is_direct());
            let events = declared.map(|of| event::payload_bytes(of.schema.reply.size(), of.schema.key_type().bytes()));
            let values = [of.message_bytes, of.reply_bytes].into_iter().flat_map(|bytes| [bytes, bytes + asker_bytes]);
            slot_bytes =
                values.chain(of.event_bytes).chain(events).filter_map(slot_bytes_for).fold(slot_bytes, usize::max);
        }
        slot_bytes as u32
    }

    #[doc(hidden)]
    pub fn index_of(&self, type_id: TypeId) -> Option<usize> {
        self.by_id.get(&type_id).map(|(place, _)| *place)
    }

    /// Removes the tenant's mark from a type id. Any other id is returned unchanged.
    pub fn plain(&self, type_id: TypeId) -> TypeId {
        self.get(type_id).map_or(type_id, |of| of.type_id)
    }

    /// Returns the tenant whose actors have this type id, or `None` if there is no such type.
    pub fn tenant_of(&self, type_id: TypeId) -> Option<Tenant> {
        self.by_id.get(&type_id).map(|(_, tenant)| *tenant)
    }

    /// Returns one hash of all layouts. A node and its device host must have been built with the same types.
    pub fn layout_hash(&self) -> u64 {
        let hashes: Vec<u8> = self.types.iter().flat_map(|t| t.layout_hash.to_le_bytes()).collect();
        fnv1a(&hashes)
    }
}
