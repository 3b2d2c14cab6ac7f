//! Keys that are given as text or JSON, resolved for an actor type.

use std::sync::Once;

use ringhold_actor::id::{Form, FullKey, Key, KeyType};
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

/// Fails if an actor with this form and this state has another key. Nodes find actors by their 64 bits alone.
pub fn check_owner(schema: &Schema, key: &FullKey, form: Form, state: &[u8]) -> Result<(), Error> {
    if key.form().conflicts_with(form) {
        let (name, owner) = (&schema.name, key.clone().with_form(form));
        return Err(refusal(
            Code::KeyCollision,
            format!("{name} {key} does not exist, and {name} {owner} has the same 64 bits"),
        ));
    }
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
    check_owner(&of.schema, key, found.form, &found.state)?;
    Ok(found)
}

/// Checks that stopping or deleting `actor` would not hit another key with the same 64 bits.
pub async fn check_target(admin: &Admin, of: &ActorType, key: &FullKey, actor: &NamedActor) -> Result<(), Error> {
    if key.text().is_none() && key.form() == Form::Unknown {
        return Ok(());
    }
    match inspect(admin, of, key, actor.clone()).await {
        Err(error) if error.code() != Code::NoActor => Err(error),
        _ => Ok(()),
    }
}

/// Completes a key of which a node has reported only the 64 bits, as in traces. The text and the form come from the actor, and remain
/// unknown if that cannot be read.
pub async fn look_up_key(admin: &Admin, of: &Schema, key: Key, tenant: Option<&str>) -> FullKey {
    let bare = of.key_type().without_text(key);
    let may_have_form = of.key_type() == KeyType::Untyped && Form::of_number(key) != Form::Unknown;
    if !of.key_type().is_stored() && !may_have_form {
        return bare;
    }
    let (typed, tenant) = (bare.to_string(), tenant.map(String::from));
    let found = admin.inspect(NamedActor { type_id: of.type_id(), key: key.into(), typed, tenant }).await;
    found.map_or(bare, |found| of.key_in_state(key, &found.state).with_form(found.form))
}
