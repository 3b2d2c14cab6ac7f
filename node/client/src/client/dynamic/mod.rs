//! Actors whose types are known only at run time, with keys as text and values as JSON. The front ends share this module.

mod events;
mod keys;
mod letters;
mod rows;
mod session;
mod supervisor;

use ringhold_actor::id::{FullKey, Key};
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::schema::packed::payload::{packed, unpack};
use ringhold_actor::schema::{Field, Out, Schema, Type};
use ringhold_actor::suggest;
use ringhold_wire::tls::{DEFAULT_TENANT, check_tenant};
use ringhold_wire::wire::TypeVersions;
use ringhold_wire::wire::{ActorState, ActorType, Tenancy};
use serde_json::{Value, json};

use super::admin::Admin;
use super::{AskError, Code, Error, invalid, refusal};
pub use events::{consumer_json, event_json, gap_json};
pub use keys::{check_owner, check_target, inspect, key_from_json, look_up_key, parse_key};
pub use letters::{DecodedLetter, letter_filter, parse_reason};
pub use rows::{KEYS, KeyRows, lacking_json, ranges_json, with_keys};
pub use session::Session;
pub use supervisor::{PROBE_TIMEOUT, Supervisor};

/// How much of an invalid message an error quotes on each side of the mistake.
const QUOTED_BYTES_AROUND: usize = 60;

/// Why a JSON value cannot be sent as a message.
#[derive(Debug)]
pub struct BadMessage {
    pub text: String,
    /// An object that locates the mistake for programs, or null.
    pub details: Value,
}

/// Returns the actor type with this name.
pub fn find_type<'a>(types: &'a [ActorType], name: &str) -> Result<&'a ActorType, Error> {
    types.iter().find(|of| of.schema.name == name).ok_or_else(|| {
        let known = || types.iter().map(|of| of.schema.name.as_str());
        let near = suggest::nearest(name, known()).map_or(".".into(), |near| format!("; did you mean `{near}`?"));
        refusal(
            Code::UnknownType,
            format!("the node has no actor type `{name}`{near} It has {}", suggest::list(known())),
        )
    })
}

pub fn type_names(types: &[ActorType]) -> TypeNames {
    TypeNames::of(types.iter().map(|of| &of.schema))
}

/// Parses JSON. A bare word is a message without fields.
pub fn parse_message(text: &str) -> Result<Value, Error> {
    let word = text.trim();
    if word.starts_with(|c: char| c.is_ascii_alphabetic())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    {
        return Ok(Value::String(word.into()));
    }
    json::parse(text).map_err(|error| {
        if error.is_data() {
            return invalid(format!("the message is ambiguous: {error}"));
        }
        let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
        // Quote only the surroundings of the mistake, because the line may be megabytes long.
        let at = line.floor_char_boundary(error.column().saturating_sub(1));
        let start = line.floor_char_boundary(at.saturating_sub(QUOTED_BYTES_AROUND));
        let before = " ".repeat(line[start..at].chars().count());
        let line = &line[start..line.floor_char_boundary(at + QUOTED_BYTES_AROUND)];
        let hint = "in a shell, put single quotes around it: '{\"Deposit\": {\"cents\": 5}}'";
        invalid(format!("the message is not valid JSON: {error}\n  {line}\n  {before}^\n{hint}"))
    })
}

/// Encodes a message with its receiver's key.
pub fn encode(of: &ActorType, key: &FullKey, message: &Value, names: &TypeNames) -> Result<Vec<u8>, BadMessage> {
    let name = &of.schema.name;
    let mut payload = json::to_bytes(&of.schema.message, message, names).map_err(|error| BadMessage {
        text: format!("invalid message for `{name}`: {error}\n`ringhold actor types {name}` lists its messages"),
        details: json!({"path": error.path, "expected": error.expected, "found": error.found, "hint": error.hint}),
    })?;
    key.write(&of.schema.message, &mut payload);
    Ok(packed(&of.schema.message, payload))
}

/// Decodes a reply.
pub fn decode(of: &Schema, reply: &[u8], names: &TypeNames) -> Option<Value> {
    json::from_bytes(&of.reply, &unpack(&of.reply, reply).ok()?, names)
}

/// Returns the key with which a message to every actor of a type is [encoded](encode).
pub fn no_key(of: &ActorType) -> FullKey {
    of.schema.key_type().without_text(Key(0))
}

/// Describes an actor. `version` is that of its type, if known.
pub fn state_json(
    found: &ActorType,
    key: Key,
    actor: &ActorState,
    names: &TypeNames,
    version: Option<u32>,
) -> Result<Value, Error> {
    let state = json::from_bytes(&found.schema.state, &actor.state, names).ok_or_else(|| {
        refusal(
            Code::Protocol,
            format!("cannot decode the actor's state: its {} bytes do not match its type", actor.state.len()),
        )
    })?;
    Ok(json!({
        "type": found.schema.name,
        "key": found.schema.key_in_state(key, &actor.state).with_form(actor.form).to_json(names),
        "device": actor.device,
        "worker": actor.worker,
        "handled": actor.handled,
        "faults": actor.faults,
        "state": state,
        "version": version,
    }))
}

/// Returns an example of each message, as JSON.
pub fn examples(schema: &Schema) -> Vec<String> {
    match &schema.message {
        Type::Enum(messages) => json::examples(messages),
        _ => Vec::new(),
    }
}

/// Returns the version numbers of these types. The node is asked only if `known` lacks one.
pub async fn type_versions(
    admin: &Admin,
    types: &[ActorType],
    known: impl Fn(&ActorType) -> Option<u32>,
) -> Result<TypeVersions, Error> {
    if types.iter().any(|of| known(of).is_none()) {
        return admin.type_versions().await;
    }
    let mut versions = TypeVersions::default();
    for of in types {
        if let Some(version) = known(of) {
            versions.insert(of.type_id, of.layout_hash, version);
        }
    }
    Ok(versions)
}

/// Describes an actor type. `version` is its version, if known.
pub fn type_json(found: &ActorType, version: Option<u32>) -> Value {
    let schema = &found.schema;
    json!({
        "name": schema.name,
        "about": schema.about,
        "type_id": format!("0x{:08x}", found.type_id.0),
        "layout_hash": format!("{:016x}", found.layout_hash),
        "version": version,
        "language": if found.is_python { "python" } else { "rust" },
        "key": schema.key_type().to_string(),
        "state_bytes": schema.state.size(),
        "message_bytes": schema.message.size(),
        "reply_bytes": schema.reply.size(),
        "threads_per_actor": schema.threads_per_actor,
        "actors": found.actors,
        "handled": found.handled,
        "faults": found.faults,
        "state": layout_json(&schema.state),
        "message": layout_json(&schema.message),
        "reply": layout_json(&schema.reply),
        "examples": examples(schema).iter().filter_map(|text| serde_json::from_str(text).ok()).collect::<Vec<Value>>(),
    })
}

/// Describes a type. Each field with a default also has it as a value in JSON.
fn layout_json(of: &Type) -> Value {
    fn add_to_fields(fields: &[Field], described: &mut Value) {
        for (index, field) in fields.iter().enumerate() {
            let described = &mut described["fields"][index];
            add_defaults(&field.ty, &mut described["ty"]);
            if field.default.is_some() {
                let mut bytes = vec![0; field.ty.size()];
                field.write_initial(&mut Out::new(&mut bytes));
                described["default_value"] = json::from_bytes(&field.ty, &bytes, &type_names(&[])).into();
            }
        }
    }
    fn add_defaults(of: &Type, described: &mut Value) {
        match of {
            Type::Array(item, _) => add_defaults(item, &mut described["Array"][0]),
            Type::Struct(of) => add_to_fields(&of.fields, &mut described["Struct"]),
            Type::Enum(of) => {
                for (index, variant) in of.variants.iter().enumerate() {
                    add_to_fields(&variant.fields, &mut described["Enum"]["variants"][index]);
                }
            }
            _ => {}
        }
    }
    let mut described = json!(of);
    add_defaults(of, &mut described);
    described
}

/// Replaces the actor's name in an error.
pub fn with_name(error: AskError, actor: String) -> AskError {
    match error {
        AskError::NotHandled { reason, text, .. } => AskError::NotHandled { actor, reason, text },
        AskError::Deadline { waited, cause, .. } => AskError::Deadline { actor, waited, cause },
        AskError::ConnectionLost { .. } => AskError::ConnectionLost { actor },
        AskError::Reply { bytes, .. } => AskError::Reply { actor, bytes },
        AskError::NotSent(error) => AskError::NotSent(error),
    }
}

/// Checks that a tenant exists, and that the client may name it.
pub fn check_other_tenant(Tenancy { own, others, .. }: &Tenancy, name: &str) -> Result<(), Error> {
    check_tenant(name).map_err(invalid)?;
    if name != own && own != DEFAULT_TENANT {
        let only = format!("only clients of the tenant `{DEFAULT_TENANT}` may name actors of another tenant");
        return Err(refusal(
            Code::Denied,
            format!("permission denied: {only}, but your certificate belongs to `{own}`"),
        ));
    }
    if name != own && !others.iter().any(|other| other == name) {
        let hint = suggest::hint(name, others.iter().chain([own]).map(String::as_str));
        return Err(invalid(format!("the cluster has no tenant `{name}`; {hint}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_json_or_a_bare_word() {
        assert_eq!(parse_message("Read").unwrap(), json!("Read"));
        assert_eq!(parse_message("\"Read\"").unwrap(), json!("Read"));
        assert_eq!(parse_message(" {\"Add\": {\"n\": 1}} ").unwrap(), json!({"Add": {"n": 1}}));
        let error = parse_message("{\"Add\": {\"n\": }}").unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.to_string().contains("line 1 column 15"), "{error}");
        assert!(error.to_string().contains("\n                ^\n"), "{error}");
        let long = parse_message(&format!("[\"{0}\" x \"{0}\"]", "é".repeat(100_000))).unwrap_err().to_string();
        assert!(long.len() < 400 && long.contains("é\" x \"é"), "{long}");
    }
}
