//! `actor types`, `actor tell`, `actor ask`, `actor inspect`, `actor busy`, `actor stop`, `actor delete`.

use std::fmt;
use std::io::Read;

use ringhold_kernels::id::{ActorId, Key};
use ringhold_kernels::json::{self, TypeNames};
use ringhold_kernels::message::payload_bytes_max;
use ringhold_kernels::registry::Registry;
use ringhold_kernels::schema::{Field, Schema, Type};
use ringhold_kernels::suggest;
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::{ActorState, ActorType, BusyOfTenants, NamedActor};
use serde_json::{Value, json};

use super::connect::{self, Connection};
use super::exit::{self, Failure};
use super::output::{Output, Table, counted, number};
use super::{ActorArgs, Globals, MessageArgs, StopArgs, TenantArgs};

pub fn types(globals: &Globals, name: Option<&str>, registry: &Registry, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |node: &Connection| {
        let types = node.actor_types().await?;
        match name {
            Some(name) => {
                let found = find(&types, name)?;
                output.result(type_json(found, registry), || type_text(found, registry));
            }
            None => {
                let all: Vec<Value> = types.iter().map(|found| type_json(found, registry)).collect();
                output.result(all, || types_text(&types, registry));
            }
        }
        Ok(exit::OK)
    })
}

pub fn tell(globals: &Globals, args: &MessageArgs, output: Output) -> Result<u8, Failure> {
    // Check the arguments before asking the node: they are wrong without one, too.
    let (key, message) = (key(&args.actor)?, message(&args.message)?);
    connect::run_with_actors(globals, async |node: &Connection| {
        let types = node.actor_types().await?;
        let (to, payload) = encode(node, &types, &args.actor, key, &message)?;
        node.tell(to, &payload).await?;
        let sent = json!({"sent": {"type": args.actor.type_name, "key": json::key_to_json(key)}});
        output.result(sent, || format!("sent to {}\n", args.actor));
        Ok(exit::OK)
    })
}

pub fn ask(globals: &Globals, args: &MessageArgs, output: Output) -> Result<u8, Failure> {
    let (key, message) = (key(&args.actor)?, message(&args.message)?);
    connect::run_with_actors(globals, async |node: &Connection| {
        let types = node.actor_types().await?;
        let (to, payload) = encode(node, &types, &args.actor, key, &message)?;
        let names = names(&types);
        let reply = node.ask(to, &payload, &args.actor.to_string()).await?;
        let schema = &find(&types, &args.actor.type_name)?.schema;
        let reply = json::from_bytes(&schema.reply, &reply, &names).ok_or_else(|| {
            Failure::new(exit::FAILED, format!("the reply's {} bytes are not a reply of {}", reply.len(), schema.name))
        })?;
        output.result(&reply, || format!("{reply}\n"));
        Ok(exit::OK)
    })
}

pub fn inspect(
    globals: &Globals,
    args: &ActorArgs,
    of: &TenantArgs,
    registry: &Registry,
    output: Output,
) -> Result<u8, Failure> {
    let key = key(args)?;
    connect::run(globals, async |node: &Connection| {
        let types = node.actor_types().await?;
        let found = find(&types, &args.type_name)?;
        let actor = node.inspect(named(found, key, args, of)).await?;
        let value = state_json(found, key, &actor, &names(&types), registry)?;
        output.result(&value, || state_text(args, &actor, version(found, registry), &value["state"]));
        Ok(exit::OK)
    })
}

pub fn state_json(
    found: &ActorType,
    key: Key,
    actor: &ActorState,
    names: &TypeNames,
    registry: &Registry,
) -> Result<Value, Failure> {
    let state = json::from_bytes(&found.schema.state, &actor.state, names).ok_or_else(|| {
        Failure::new(exit::FAILED, format!("the actor's {} bytes are not a state of its type", actor.state.len()))
    })?;
    Ok(json!({
        "type": found.schema.name,
        "key": json::key_to_json(key),
        "device": actor.device,
        "worker": actor.worker,
        "handled": actor.handled,
        "faults": actor.faults,
        "state": state,
        "version": version(found, registry),
    }))
}

pub fn busy(globals: &Globals, type_name: Option<&str>, limit: u32, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |node: &Connection| {
        let types = node.actor_types().await?;
        let wanted = type_name.map(|name| find(&types, name)).transpose()?;
        let found = node.busy(wanted.map(|wanted| wanted.type_id), limit).await?;
        let names = names(&types);
        let actors = found.actors.iter().map(|(actor, tenant)| {
            json!({
                "type": names.name(actor.type_id),
                "key": json::key_to_json(actor.key.into()),
                "node": actor.node,
                "device": actor.device,
                "per_second": actor.per_second,
                "tenant": tenant,
            })
        });
        let silent = found.silent.iter().map(|silent| json!({"node": silent.node, "error": silent.why}));
        let value = json!({"actors": actors.collect::<Vec<_>>(), "silent": silent.collect::<Vec<_>>()});
        output.result(value, || busy_text(&found, &names));
        Ok(exit::OK)
    })
}

/// Stops an actor; `deletes` also deletes its state.
pub fn stop(globals: &Globals, args: &StopArgs, deletes: bool, output: Output) -> Result<u8, Failure> {
    let key = key(&args.actor)?;
    let actor = match &args.of.tenant {
        Some(tenant) => format!("{} of tenant `{tenant}`", args.actor),
        None => args.actor.to_string(),
    };
    connect::run(globals, async |node: &Connection| {
        let types = node.actor_types().await?;
        let found = find(&types, &args.actor.type_name)?;
        if !args.yes {
            let own = "the messages and timers that it has sent itself would not be run";
            match deletes {
                true => output.confirm(&format!("{actor} would lose its state, and {own}"), "Delete it?")?,
                false => output.confirm(&format!("{actor} would stop: {own}"), "Stop it?")?,
            }
        }
        let stopped = node.stop_actor(named(found, key, &args.actor, &args.of), deletes).await?;
        let value = json!({
            "type": found.schema.name,
            "key": json::key_to_json(key),
            "device": stopped.device,
            "deleted": deletes,
            "not_run": stopped.not_run,
        });
        output.result(value, || {
            let (done, state) = if deletes { ("deleted", "") } else { ("stopped", "; its state is unchanged") };
            let letters = match stopped.not_run {
                0 => "it had no pending messages to itself".into(),
                count => format!(
                    "{} to itself kept among the dead letters: see `ringhold deadletter list --reason stopped`",
                    counted(count, "message")
                ),
            };
            format!("{actor} on {} {done}: {letters}{state}\n", stopped.device)
        });
        Ok(exit::OK)
    })
}

fn busy_text(found: &BusyOfTenants, names: &TypeNames) -> String {
    let is_other = |tenant: &String| tenant != DEFAULT_TENANT;
    let has_others = found.actors.iter().any(|(_, tenant)| tenant.as_ref().is_some_and(is_other));
    let mut table = Table::new(["TYPE", "KEY", ">PER SECOND", "DEVICE", "NODE", "TENANT"]);
    for (actor, tenant) in &found.actors {
        table.row([
            names.name(actor.type_id),
            Key::from(actor.key).to_string(),
            number(actor.per_second),
            actor.device.clone(),
            actor.node.clone(),
            tenant.clone().filter(|_| has_others).unwrap_or_default(),
        ]);
    }
    table.drop_if_empty("TENANT");
    let mut text = if table.is_empty() { "no actor is busy\n".into() } else { table.text() };
    for silent in &found.silent {
        text.push_str(&format!("node `{}` did not report its busiest actors: {}\n", silent.node, silent.why));
    }
    text
}

/// Returns the actor that the arguments name, for a request.
fn named(found: &ActorType, key: Key, args: &ActorArgs, of: &TenantArgs) -> NamedActor {
    NamedActor { type_id: found.type_id, key: key.into(), typed: args.key.clone(), tenant: of.tenant.clone() }
}

/// Writes the actor as the user did.
impl fmt::Display for ActorArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.type_name, self.key)
    }
}

fn key(args: &ActorArgs) -> Result<Key, Failure> {
    parse_key(&args.key)
}

pub fn parse_key(text: &str) -> Result<Key, Failure> {
    Key::parse(text).map_err(|why| Failure::usage(format!("the key cannot be used: {why}")))
}

/// Reads a message from the argument or from stdin.
fn message(argument: &str) -> Result<Value, Failure> {
    let mut text = argument.to_string();
    if argument == "-" {
        text.clear();
        std::io::stdin()
            .take(MESSAGE_TEXT_BYTES_MAX)
            .read_to_string(&mut text)
            .map_err(|why| Failure::usage(format!("the message cannot be read from stdin: {why}")))?;
    }
    parse_message(&text)
}

/// Parses JSON. A bare word is a message without fields.
pub fn parse_message(text: &str) -> Result<Value, Failure> {
    let word = text.trim();
    if word.starts_with(|c: char| c.is_ascii_alphabetic())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    {
        return Ok(Value::String(word.into()));
    }
    json::parse(text).map_err(|error| {
        if error.is_data() {
            return Failure::usage(format!("the message is ambiguous: {error}"));
        }
        let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
        let before: String = line.chars().take(error.column().saturating_sub(1)).map(|_| ' ').collect();
        let hint = "in a shell, put single quotes around it: '{\"Deposit\": {\"cents\": 5}}'";
        Failure::usage(format!("the message is not valid JSON: {error}\n  {line}\n  {before}^\n{hint}"))
    })
}

/// The longest text of a message: no message's JSON needs more, since it has at most 3,036 bytes in binary.
const MESSAGE_TEXT_BYTES_MAX: u64 = 1 << 20;

pub fn find<'a>(types: &'a [ActorType], name: &str) -> Result<&'a ActorType, Failure> {
    types.iter().find(|t| t.schema.name == name).ok_or_else(|| {
        let known: Vec<&str> = types.iter().map(|t| t.schema.name.as_str()).collect();
        let near = suggest::nearest(name, known.iter().copied());
        let near = near.map_or(".".to_owned(), |near| format!("; did you mean `{near}`?"));
        Failure::usage(format!("the node has no actor type `{name}`{near} It has {}", suggest::list(known)))
    })
}

pub fn names(types: &[ActorType]) -> TypeNames {
    TypeNames::new(types.iter().map(|t| t.schema.name.as_str()))
}

/// Returns the id of the actor that the arguments name, and the message's bytes.
fn encode(
    node: &Connection,
    types: &[ActorType],
    args: &ActorArgs,
    key: Key,
    message: &Value,
) -> Result<(ActorId, Vec<u8>), Failure> {
    let found = find(types, &args.type_name)?;
    Ok((ActorId::new(found.type_id, key), payload(found, message, &names(types), node.payload_bytes_max())?))
}

/// Returns the bytes of a message, if they are at most `max`.
pub fn payload(found: &ActorType, message: &Value, names: &TypeNames, max: u32) -> Result<Vec<u8>, Failure> {
    let payload = json::to_bytes(&found.schema.message, message, names).map_err(|error| {
        let name = &found.schema.name;
        let mut failure = Failure::usage(format!(
            "the message is not one of `{name}`: {error}\n`ringhold actor types {name}` shows them"
        ));
        failure.details = Some(json!({
            "path": error.path, "expected": error.expected, "found": error.found, "hint": error.hint,
        }));
        failure
    })?;
    let max = max as usize;
    if payload.len() > max {
        return Err(Failure::usage(too_large(&found.schema.name, payload.len(), max)));
    }
    Ok(payload)
}

fn too_large(name: &str, bytes: usize, max: usize) -> String {
    let fix = match (6..=12).map(|log2| 1usize << log2).find(|slot| payload_bytes_max(*slot) >= bytes) {
        Some(slot) => format!("set queues.slot_bytes to {slot} in the node's configuration and restart it"),
        None => "no slot is large enough: make the message smaller".into(),
    };
    format!("a message of `{name}` takes {bytes} bytes, and the node's slots take at most {max}: {fix}")
}

/// Returns which version of a type the node has, as far as this binary has that layout.
fn version(found: &ActorType, registry: &Registry) -> Option<u32> {
    registry.by_name(&found.schema.name)?.version_of(found.layout_hash)
}

fn types_text(types: &[ActorType], registry: &Registry) -> String {
    let mut table =
        Table::new(["TYPE", "ID", "LAYOUT", ">VERSION", ">STATE BYTES", ">ACTORS", ">HANDLED", ">FAULTS", "ABOUT"]);
    for found in types {
        table.row([
            found.schema.name.clone(),
            format!("0x{:08x}", found.type_id.0),
            format!("{:016x}", found.layout_hash),
            version(found, registry).map_or("?".into(), |version| version.to_string()),
            number(found.schema.state.size() as u64),
            number(found.actors),
            number(found.handled),
            number(found.faults),
            found.schema.about.clone(),
        ]);
    }
    if table.is_empty() { "the node has no actor types: register some in its `main`\n".into() } else { table.text() }
}

fn type_text(found: &ActorType, registry: &Registry) -> String {
    let schema = &found.schema;
    let of = version(found, registry).map_or(String::new(), |version| format!(" (version {version})"));
    let mut text = format!("{}{of}: {}\n\nstate, {} bytes\n", schema.name, schema.about, schema.state.size());
    if let Type::Struct(state) = &schema.state {
        text.push_str(&fields_text(&state.fields));
    }
    for (title, ty) in [("messages", &schema.message), ("replies", &schema.reply)] {
        let Type::Enum(e) = ty else { continue };
        text.push_str(&format!("\n{title}, {} bytes\n", e.size));
        for variant in &e.variants {
            text.push_str(&format!("  {}\n", variant.name));
            text.extend(fields_text(&variant.fields).lines().map(|line| format!("  {line}\n")));
        }
    }
    text.push_str("\nto try\n");
    text.extend(
        examples(schema).iter().map(|message| format!("  ringhold actor ask {} KEY '{message}'\n", schema.name)),
    );
    text
}

fn fields_text(fields: &[Field]) -> String {
    fields.iter().map(|field| format!("  {}: {}\n", field.name, field.ty.name())).collect()
}

fn examples(schema: &Schema) -> Vec<String> {
    match &schema.message {
        Type::Enum(messages) => json::examples(messages),
        _ => Vec::new(),
    }
}

pub fn type_json(found: &ActorType, registry: &Registry) -> Value {
    let schema = &found.schema;
    json!({
        "name": schema.name,
        "about": schema.about,
        "type_id": format!("0x{:08x}", found.type_id.0),
        "layout_hash": format!("{:016x}", found.layout_hash),
        "version": version(found, registry),
        "state_bytes": schema.state.size(),
        "message_bytes": schema.message.size(),
        "reply_bytes": schema.reply.size(),
        "threads_per_actor": schema.threads_per_actor,
        "actors": found.actors,
        "handled": found.handled,
        "faults": found.faults,
        "state": schema.state,
        "message": schema.message,
        "reply": schema.reply,
        "examples": examples(schema).iter().filter_map(|text| serde_json::from_str(text).ok()).collect::<Vec<Value>>(),
    })
}

fn state_text(args: &ActorArgs, actor: &ActorState, version: Option<u32>, state: &Value) -> String {
    let version = version.map_or(String::new(), |version| format!(" (version {version})"));
    let (handled, faults) = (number(actor.handled), number(actor.faults.into()));
    let head = format!(
        "{args}{version} on {} worker {}: {handled} messages handled, {faults} faults\n",
        actor.device, actor.worker
    );
    let fields = fields(state);
    if fields.is_empty() { head } else { format!("{head}\n{fields}") }
}

/// Lists a state's fields, one per line. Returns an empty text if it has none.
pub fn fields(state: &Value) -> String {
    let mut table = Table::new(["FIELD", "VALUE"]);
    for (name, value) in state.as_object().into_iter().flatten() {
        table.row([name.clone(), value.to_string()]);
    }
    if table.is_empty() { String::new() } else { table.text() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_json_or_a_bare_word() {
        assert_eq!(message("Read").unwrap(), json!("Read"));
        assert_eq!(message("\"Read\"").unwrap(), json!("Read"));
        assert_eq!(message(" {\"Add\": {\"n\": 1}} ").unwrap(), json!({"Add": {"n": 1}}));
        let failure = message("{\"Add\": {\"n\": }}").unwrap_err();
        assert_eq!(failure.code, exit::USAGE);
        assert!(failure.message.contains("line 1 column 15"), "{}", failure.message);
        assert!(failure.message.contains("\n                ^\n"), "{}", failure.message);
    }

    #[test]
    fn a_message_too_large_is_told_which_slots_would_take_it() {
        let text = too_large("a.b", 61, 60);
        assert!(text.contains("takes 61 bytes") && text.contains("at most 60"), "{text}");
        assert!(text.contains("queues.slot_bytes to 256"), "{text}");
        assert!(too_large("a.b", 4_000, 60).contains("smaller"));
    }
}
