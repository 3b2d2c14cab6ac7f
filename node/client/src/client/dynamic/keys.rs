//! Keys that are given as text or JSON, resolved for an actor type.

use std::sync::Once;

use ringhold_actor::id::{FullKey, Key, KeyType};
use ringhold_actor::schema::Schema;
use ringhold_wire::wire::{ActorState, ActorType, NamedActor};
use serde_json::Value;

use crate::client::admin::Admin;
use crate::client::{Code, Error, invalid, refusal};

/// Reads a key of this actor type from a command line, a URL or a file.
pub fn parse_key(of: &ActorType, text: &str) -> Result<FullKey, Error> {
    of.schema.key_type().parse(text).map_err(|why| invalid(format!("invalid key: {why}")))
}

/// Reads a key of this actor type from a JSON number or string. Warns once of a string that Python reads as another key.
pub fn key_from_json(of: &ActorType, value: &Value) -> Result<FullKey, Error> {
    static WARNED: Once = Once::new();
    let is_digits = |text: &&str| Key::name(text).is_some() && text.bytes().all(|byte| byte.is_ascii_digit());
    if let Some(digits) = value.as_str().filter(is_digits).filter(|_| of.schema.key_type() == KeyType::Untyped) {
        WARNED.call_once(|| {
            tracing::warn!(
                "the key \"{digits}\" of `{}` is ambiguous: here it is a number, but in Python the same text is a name, and another \
                 actor. Declare the type's key, as in `#[ringhold::actor(key = u64)]`",
                of.schema.name
            );
        });
    }
    of.schema.key_type().of_json(value).map_err(|why| invalid(format!("invalid key: {why}")))
}

/// Fails if a state belongs to another key with the same hash. Nodes find actors by the hash alone.
pub fn check_owner(schema: &Schema, key: &FullKey, state: &[u8]) -> Result<(), Error> {
    match (key.text(), schema.key_in_state(key.key, state).text()) {
        (Some(wanted), Some(owner)) if wanted != owner => Err(refusal(
            Code::KeyCollision,
            format!("{} {key} does not exist, and the key of another actor has the same 64-bit hash", schema.name),
        )),
        _ => Ok(()),
    }
}

/// Returns an actor's state. `actor` is the request for `key`.
pub async fn inspect(admin: &Admin, of: &ActorType, key: &FullKey, actor: NamedActor) -> Result<ActorState, Error> {
    let found = admin.inspect(actor).await?;
    check_owner(&of.schema, key, &found.state)?;
    Ok(found)
}

/// Checks that stopping or deleting `actor` would not hit another key with the same hash.
pub async fn check_target(admin: &Admin, of: &ActorType, key: &FullKey, actor: &NamedActor) -> Result<(), Error> {
    if key.text().is_none() {
        return Ok(());
    }
    match inspect(admin, of, key, actor.clone()).await {
        Err(error) if error.code() != Code::NoActor => Err(error),
        _ => Ok(()),
    }
}

/// Completes a key of which a node has reported only the 64 bits, as in traces. The text comes from the actor's state, and remains
/// unknown if that cannot be read.
pub async fn look_up_key(admin: &Admin, of: &Schema, key: Key, tenant: Option<&str>) -> FullKey {
    let bare = of.key_type().without_text(key);
    if !of.key_type().is_stored() {
        return bare;
    }
    let (typed, tenant) = (bare.to_string(), tenant.map(String::from));
    let found = admin.inspect(NamedActor { type_id: of.type_id(), key: key.into(), typed, tenant }).await;
    found.map_or(bare, |found| of.key_in_state(key, &found.state))
}
