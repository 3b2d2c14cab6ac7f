//! The C++ struct `Actor`, over which a device's worker is a template. It runs the handler, and undoes it after a fault.

use super::{defaults, growing, names};
use crate::ir::{Module, ParamKind, Pass, Ty};
use crate::layout;
use crate::undo::Plan;

/// Spare memory up to this size is local to each thread. Larger amounts are stored with the actor, because most threads of a wide
/// actor would never use theirs.
const LOCAL_BYTES_MAX: u64 = 4096;
const LOCAL_BYTES_MAX_WIDE: u64 = 512;
/// A journal that may overflow gets this fraction of the state's size, or the minimum. Beyond that, copying the state is not much
/// more expensive.
const JOURNAL_SHARE: u64 = 8;
const JOURNAL_BYTES_MIN: u64 = 256;

/// The memory that a handler's run needs besides the state, in memory order.
pub struct Spare {
    /// Askers that the state had before, of 16 bytes each.
    askers: u64,
    journal_bytes: u64,
    /// A copy of the state, where the journal may overflow.
    shadow_bytes: u64,
    local_bytes_max: u64,
}

impl Spare {
    pub fn of(module: &Module, plan: &Plan) -> Spare {
        let state = Ty::Struct(module.state);
        let state_bytes = layout::of(module, &state).size.next_multiple_of(8);
        let share = (state_bytes / JOURNAL_SHARE).next_multiple_of(8).max(JOURNAL_BYTES_MIN);
        let (journal_bytes, shadow_bytes) = match plan.journal_bytes() {
            most if most <= state_bytes + share => (most, 0),
            _ => (share, state_bytes),
        };
        let local_bytes_max = if module.threads_per_actor > 1 { LOCAL_BYTES_MAX_WIDE } else { LOCAL_BYTES_MAX };
        // The askers of a state that grows are saved in the heap.
        let askers = if layout::grows(module, &state) { 0 } else { layout::askers_max(module, &state) };
        Spare { askers, journal_bytes, shadow_bytes, local_bytes_max }
    }

    fn bytes(&self) -> u64 {
        16 * self.askers + self.journal_bytes + self.shadow_bytes
    }

    /// Returns how much of this memory follows each actor's state: all of it or none.
    pub fn in_slot_bytes(&self) -> u64 {
        if self.bytes() > self.local_bytes_max { self.bytes() } else { 0 }
    }
}

/// The start of `Actor::handle`. If keys are text, the device's state and message contain them, and are checked and unpacked here.
struct Entry {
    stored: String,
    received: String,
    parameters: &'static str,
    prologue: String,
}

impl Entry {
    fn of(module: &Module, state: &str, message: &str) -> Entry {
        match module.key.bytes() {
            0 => Entry {
                stored: state.into(),
                received: message.into(),
                parameters: "State& state, const Message& message, Context& context",
                prologue: String::new(),
            },
            bytes => Entry {
                stored: format!("rh::Keyed<{state}, {bytes}>"),
                received: format!("rh::Keyed<{message}, {bytes}>"),
                parameters: "State& stored, const Message& received, Context& inner",
                prologue: format!(
                    "
        if (!rh::claim_key(stored.key, received.key)) return rh::fault(rh::other_key, 0u);
        {state}& state = stored.value;
        const {message}& message = received.value;
        rh::KeyedContext<Context, {bytes}> context{{inner, stored.key}};"
                ),
            },
        }
    }
}

/// The module's namespace, with its `functions` in it.
pub fn emit(module: &Module, plan: &Plan, spare: &Spare, functions: &str, initial: &[u8]) -> String {
    let namespace = names::namespace(&module.ident);
    let [state, message, reply] =
        [Ty::Struct(module.state), Ty::Enum(module.message), Ty::Enum(module.reply)].map(|ty| names::ty(module, &ty));
    let state_has_askers = layout::has_askers(module, &Ty::Struct(module.state));
    let message_has_askers = layout::has_askers(module, &Ty::Enum(module.message));
    // All user-defined names have a prefix.
    let calls_askers = ["->forward(", "->asker(", "->answer("].iter().any(|call| functions.contains(call));
    let uses_askers = calls_askers || state_has_askers || message_has_askers;
    let (threads, can_fault) = (module.threads_per_actor, module.functions[module.handle].can_fault);
    let Spare { askers, journal_bytes, shadow_bytes, .. } = spare;
    let (may_overflow, spare_bytes, spare_in_slot) = (*shadow_bytes > 0, spare.bytes(), spare.in_slot_bytes() > 0);
    let run = handler(module, plan).join("\n        ");
    let state_grows = layout::grows(module, &Ty::Struct(module.state));
    let defaults = if state_grows { Vec::new() } else { defaults::statements(module) };
    let defaults: String = defaults.iter().map(|line| format!("\n        {line}")).collect();
    let (of_heap, grows) = growing::actor(module, state_grows.then_some(initial));
    let has_defaults = !defaults.is_empty();
    let Entry { stored, received, parameters, prologue } = Entry::of(module, &state, &message);
    format!(
        "namespace {namespace} {{
typedef rh::Journal<{state}, {journal_bytes}u, {may_overflow}> Journal;
{functions}struct Actor {{
    typedef {stored} State;
    typedef {received} Message;
    typedef {reply} Reply;
    static constexpr rh::u32 type = type_id;
    static constexpr rh::u32 threads_per_actor = {threads};
    static constexpr bool can_fault = {can_fault};
    static constexpr bool state_has_askers = {state_has_askers};
    static constexpr bool message_has_askers = {message_has_askers};
    static constexpr bool uses_askers = {uses_askers};
    static constexpr rh::u32 state_askers_max = {askers}u;
    static constexpr rh::u32 spare_bytes = {spare_bytes}u;
    static constexpr bool spare_in_slot = {spare_in_slot};
    static constexpr bool has_defaults = {has_defaults};
    RH_FN_MEMBER void write_defaults(rh::u8* state) {{
        (void)state;{defaults}
    }}{of_heap}
    template <class Context>
    RH_FN_MEMBER rh::Fault handle({parameters}, rh::u8* spare) {{{prologue}
        rh::check_context<Message, Reply>(context, context);
        {run}
    }}
}};
}}  // namespace {namespace}
{grows}"
    )
}

/// The statements of `Actor::handle`.
fn handler(module: &Module, plan: &Plan) -> Vec<String> {
    let (handle, journals) = (&module.functions[module.handle], plan.has_twin(module.handle));
    let uses_heap = module.grows_at.is_some();
    let arguments = handle.params.iter().map(|param| match (param.kind, param.pass) {
        (ParamKind::Context, _) => "&context",
        (_, Pass::Value) if handle.locals[param.local.0].ty == Ty::Enum(module.message) => "message",
        (_, Pass::Value) => "state",
        _ if handle.locals[param.local.0].ty == Ty::Enum(module.message) => "&message",
        _ => "&state",
    });
    let arguments: Vec<_> =
        arguments.chain(uses_heap.then_some("&context.heap()")).chain(journals.then_some("&journal")).collect();
    let call = format!("{}({})", names::function(module.handle, &handle.ident, journals), arguments.join(", "));

    let mut lines = vec!["(void)spare;".to_owned()];
    if module.threads_per_actor > 1 {
        lines.push("rh::check_wide_context(context);".into());
    }
    let has_timers = layout::messages_have_timers(module);
    if has_timers {
        lines.push("if (rh::is_cancelled(state, message)) return 0;".into());
        lines.push("rh::mark_timers(state, message, rh::timers_type);".into());
    }
    if !handle.can_fault {
        lines.extend([format!("{call};"), "return 0;".into()]);
        return lines;
    }
    let mut undo = Vec::new();
    if journals {
        lines.push("Journal journal{&state, spare + state_askers_max * sizeof(rh::ActorId), 0u, false};".into());
        undo.push("    journal.undo();".to_owned());
    }
    for (number, kept) in plan.kept.iter().enumerate() {
        let place =
            kept.fields.iter().fold("state".to_owned(), |place, field| format!("{place}.{}", names::field(field)));
        lines.push(format!("{} kept{number} = {place};", names::constant(module, &kept.ty)));
        undo.push(format!("    {place} = kept{number};"));
    }
    if uses_heap {
        lines.push(format!("rh::Fault fault = {call};"));
        lines.push(
            "if (fault == 0 && context.heap().is_outgrown()) fault = rh::excess(rh::Excess::device, line);".into(),
        );
    } else {
        lines.push(format!("const rh::Fault fault = {call};"));
    }
    lines.push("if (fault != 0) {".into());
    lines.extend(undo);
    lines.extend(has_timers.then(|| "    rh::mark_timers(state, message, rh::failed_timers_type);".into()));
    lines.extend(["}".into(), "return fault;".into()]);
    lines
}
