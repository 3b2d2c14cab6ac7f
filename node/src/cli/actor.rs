//! `actor types`, `actor tell`, `actor ask`, `actor inspect`, `actor busy`, `actor stop`, `actor delete`.

use std::fmt;
use std::io::Read;

use ringhold_actor::id::{FullKey, KeyType, Recipient};
use ringhold_actor::json::TypeNames;
use ringhold_actor::registry::Registry;
use ringhold_actor::schema::{Field, Type};
use ringhold_wire::tls::DEFAULT_TENANT;
use ringhold_wire::wire::TypeVersions;
use ringhold_wire::wire::{ActorState, ActorType, Busy, BusyOfTenants, NamedActor};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::connect;
use super::output::{Output, Table, counted, number};
use super::stop::Stop;
use super::{ActorArgs, Globals, MessageArgs, StopArgs, TenantArgs};
use crate::client::admin::Admin;
use crate::client::dynamic::{
    self, check_target, encode, examples, find_type, look_up_key, parse_key, parse_message, state_json, type_json,
    type_names, with_name,
};
use crate::client::{AskError, Code, Idempotent};
use crate::exit::{self, Failure};

pub fn types(globals: &Globals, name: Option<&str>, registry: &Registry, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let types = admin.actor_types().await?;
        let versions = dynamic::type_versions(admin, &types, |found| version(found, registry)).await?;
        let describe = |found: &ActorType| type_json(found, versions.get(found));
        match name {
            Some(name) => {
                let found = find_type(&types, name)?;
                output.result(describe(found), || type_text(found, versions.get(found)));
            }
            None => {
                let all: Vec<Value> = types.iter().map(describe).collect();
                output.result(all, || types_text(&types, &versions));
            }
        }
        Ok(exit::OK)
    })
}

pub fn tell(globals: &Globals, args: &MessageArgs, tenant: Option<&str>, output: Output) -> Result<u8, Failure> {
    send(globals, args, tenant, output, async |admin, types, (to, key), payload| {
        match idempotent(admin, args) {
            Some(sender) => sender.tell_raw(to, payload).await.map_err(|error| as_reported(error, admin, args))?,
            None => admin.client().tell_raw(to, payload).await?,
        }
        durable(admin).await?;
        let sent = json!({"sent": {"type": args.actor.type_name, "key": key.to_json(&type_names(types))}});
        output.result(sent, || format!("sent to {}\n", args.actor));
        Ok(exit::OK)
    })
}

/// Waits until the sent messages are durable. The client is about to exit, and cannot resend them after a node's failure.
pub(super) async fn durable(admin: &Admin) -> Result<(), Failure> {
    Ok(timeout(admin.timeout(), admin.client().make_durable()).await.map_err(|_| {
        let waited = admin.timeout().as_millis();
        let message = format!(
            "the message was not durable within {waited} ms. It may still be handled, or be lost: see `ringhold health`"
        );
        Failure::coded(Code::DeadlineExceeded, admin.client().explain_delay(message))
    })??)
}

pub fn ask(globals: &Globals, args: &MessageArgs, output: Output) -> Result<u8, Failure> {
    send(globals, args, None, output, async |admin, types, (to, _), payload| {
        let reply = match idempotent(admin, args) {
            Some(sender) => sender.ask_raw(to, payload).await,
            None => admin.client().ask_raw(to, payload, admin.time_left()).await,
        };
        let reply = reply.map_err(|error| as_reported(error, admin, args))?;
        let schema = &find_type(types, &args.actor.type_name)?.schema;
        let reply = dynamic::decode(schema, &reply, &type_names(types))
            .ok_or_else(|| AskError::Reply { actor: args.actor.to_string(), bytes: reply.len() })?;
        output.result(&reply, || format!("{reply}\n"));
        Ok(exit::OK)
    })
}

fn idempotent(admin: &Admin, args: &MessageArgs) -> Option<Idempotent> {
    Some(admin.client().idempotent(args.idempotency_key.as_ref()?).within(admin.time_left()))
}

/// Gives an error the actor's name and the deadline as the command line states them.
fn as_reported(error: AskError, admin: &Admin, args: &MessageArgs) -> AskError {
    match error {
        AskError::Deadline { cause, .. } => {
            AskError::Deadline { actor: args.actor.to_string(), waited: admin.timeout(), cause }
        }
        error => with_name(error, args.actor.to_string()),
    }
}

/// Encodes a message, and calls `deliver` with the node's types, the receiver and the payload.
fn send(
    globals: &Globals,
    args: &MessageArgs,
    tenant: Option<&str>,
    output: Output,
    deliver: impl AsyncFnOnce(&Admin, &[ActorType], (Recipient, FullKey), &[u8]) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    // Invalid JSON is reported even if no node answers. Only the node knows the type of the key.
    let message = message(&args.message)?;
    let work = async |admin: &Admin, types: &[ActorType], stop: &mut Stop| {
        let found = find_type(types, &args.actor.type_name)?;
        let key = parse_key(found, &args.actor.key)?;
        let payload = encode(found, &key, &message, &type_names(types))?;
        stop.or_unknown(deliver(admin, types, (key.recipient(found.type_id), key), &payload)).await
    };
    Stop::around(output, |stop| {
        let adjust = |options: &mut _| connect::as_sender(options, tenant);
        connect::run_sender(globals, &args.actor.type_name, adjust, async |admin, types| work(admin, types, stop).await)
    })
}

pub fn inspect(
    globals: &Globals,
    args: &ActorArgs,
    of: &TenantArgs,
    registry: &Registry,
    output: Output,
) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let types = admin.actor_types().await?;
        let found = find_type(&types, &args.type_name)?;
        let key = parse_key(found, &args.key)?;
        let actor = dynamic::inspect(admin, found, &key, named(found, &key, args, of)).await?;
        let known = |found: &ActorType| version(found, registry);
        let version = dynamic::type_versions(admin, std::slice::from_ref(found), known).await?.get(found);
        let value = state_json(found, key.key, &actor, &type_names(&types), version)?;
        output.result(&value, || state_text(args, &actor, version, &value["state"]));
        Ok(exit::OK)
    })
}

pub fn busy(globals: &Globals, type_name: Option<&str>, limit: u32, output: Output) -> Result<u8, Failure> {
    connect::run(globals, async |admin| {
        let types = admin.actor_types().await?;
        let wanted = type_name.map(|name| find_type(&types, name)).transpose()?;
        let found = admin
            .busy_actors(Busy { type_id: wanted.map(|wanted| wanted.type_id), limit, all_nodes: true, tenant: None })
            .await?;
        let names = type_names(&types);
        let mut keys = Vec::new();
        for (actor, tenant) in &found.actors {
            keys.push(match types.iter().find(|of| of.type_id == actor.type_id) {
                Some(of) => look_up_key(admin, &of.schema, actor.key.into(), tenant.as_deref()).await,
                None => names.key_type(actor.type_id).without_text(actor.key.into()),
            });
        }
        let actors = found.actors.iter().zip(&keys).map(|((actor, tenant), key)| {
            json!({
                "type": names.name(actor.type_id),
                "key": key.to_json(&names),
                "node": actor.node,
                "device": actor.device,
                "per_second": actor.per_second,
                "tenant": tenant,
            })
        });
        let silent = found.silent.iter().map(|silent| json!({"node": silent.node, "error": silent.why}));
        let value = json!({"actors": actors.collect::<Vec<_>>(), "silent": silent.collect::<Vec<_>>()});
        output.result(value, || busy_text(&found, &keys, &names));
        Ok(exit::OK)
    })
}

/// Stops an actor; `deletes` also deletes its state.
pub fn stop(globals: &Globals, args: &StopArgs, deletes: bool, output: Output) -> Result<u8, Failure> {
    let actor = match &args.of.tenant {
        Some(tenant) => format!("{} of tenant `{tenant}`", args.actor),
        None => args.actor.to_string(),
    };
    connect::run(globals, async |admin| {
        let types = admin.actor_types().await?;
        let found = find_type(&types, &args.actor.type_name)?;
        let key = parse_key(found, &args.actor.key)?;
        if !args.yes {
            let own = "the messages and timers that it has sent itself would not be run";
            match deletes {
                true => output.confirm(&format!("{actor} would lose its state, and {own}"), "Delete it?")?,
                false => output.confirm(&format!("{actor} would stop: {own}"), "Stop it?")?,
            }
        }
        let target = named(found, &key, &args.actor, &args.of);
        check_target(admin, found, &key, &target).await?;
        let stopped = admin.stop_actor(target, deletes).await?;
        let value = json!({
            "type": found.schema.name,
            "key": key.to_json(&type_names(&types)),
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

fn busy_text(found: &BusyOfTenants, keys: &[FullKey], names: &TypeNames) -> String {
    let is_other = |tenant: &String| tenant != DEFAULT_TENANT;
    let has_others = found.actors.iter().any(|(_, tenant)| tenant.as_ref().is_some_and(is_other));
    let mut table = Table::new(["TYPE", "KEY", ">PER SECOND", "DEVICE", "NODE", "TENANT"]);
    for ((actor, tenant), key) in found.actors.iter().zip(keys) {
        table.row([
            names.name(actor.type_id),
            key.to_string(),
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
fn named(found: &ActorType, key: &FullKey, args: &ActorArgs, of: &TenantArgs) -> NamedActor {
    NamedActor { type_id: found.type_id, key: key.key.into(), typed: args.key.clone(), tenant: of.tenant.clone() }
}

/// Writes the actor as the user did.
impl fmt::Display for ActorArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.type_name, self.key)
    }
}

/// Reads a message from the argument or from stdin.
pub(super) fn message(argument: &str) -> Result<Value, Failure> {
    let mut text = argument.to_string();
    if argument == "-" {
        text.clear();
        std::io::stdin()
            .take(MESSAGE_TEXT_BYTES_MAX)
            .read_to_string(&mut text)
            .map_err(|why| Failure::usage(format!("cannot read the message from stdin: {why}")))?;
    }
    Ok(parse_message(&text)?)
}

/// The longest text of a message: enough for the JSON of 1,000,000 bytes in binary.
const MESSAGE_TEXT_BYTES_MAX: u64 = 64 << 20;

/// Returns which version of a type the node has, as far as this binary has that layout.
pub fn version(found: &ActorType, registry: &Registry) -> Option<u32> {
    registry.by_name(&found.schema.name)?.version_of(found.layout_hash)
}

fn types_text(types: &[ActorType], versions: &TypeVersions) -> String {
    let mut table =
        Table::new(["TYPE", "ID", "LAYOUT", ">VERSION", ">STATE BYTES", ">ACTORS", ">HANDLED", ">FAULTS", "ABOUT"]);
    for found in types {
        table.row([
            found.schema.name.clone(),
            format!("0x{:08x}", found.type_id.0),
            format!("{:016x}", found.layout_hash),
            versions.get(found).map_or("?".into(), |version| version.to_string()),
            number(found.schema.state.size() as u64) + if found.schema.state.grows() { "+" } else { "" },
            number(found.actors),
            number(found.handled),
            number(found.faults),
            found.schema.about.clone(),
        ]);
    }
    if table.is_empty() { "the node has no actor types: register some in its `main`\n".into() } else { table.text() }
}

fn type_text(found: &ActorType, version: Option<u32>) -> String {
    let schema = &found.schema;
    let of = version.map_or(String::new(), |version| format!(" (version {version})"));
    let key = match schema.key_type() {
        KeyType::Untyped => String::new(),
        key => format!("key: {key}\n\n"),
    };
    let more = |ty: &Type| if ty.grows() { " or more" } else { "" };
    let mut text = format!(
        "{}{of}: {}\n\n{key}state, {} bytes{}\n",
        schema.name,
        schema.about,
        schema.state.size(),
        more(&schema.state)
    );
    if let Type::Struct(state) = &schema.state {
        text.push_str(&fields_text(&state.fields));
    }
    for (title, ty) in [("messages", &schema.message), ("replies", &schema.reply)] {
        let Type::Enum(e) = ty else { continue };
        text.push_str(&format!("\n{title}, {} bytes{}\n", e.size, more(ty)));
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
