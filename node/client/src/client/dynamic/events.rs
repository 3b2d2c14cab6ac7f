//! Events and their consumers, as the front ends write them in JSON.

use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::time::Kind;
use serde_json::{Value, json};

use crate::client::{ConsumerInfo, Event, Gap, Untyped};

/// Describes an event in the layout in which it was emitted, so that every delivery is the same. The id is a string, because
/// JavaScript would round every id.
pub fn event_json(event: &Event<'_, Untyped>, names: &TypeNames) -> Value {
    let (reply, bytes) = event.as_emitted();
    json!({
        "id": event.id().to_string(),
        "key": event.key().to_json(names),
        "time": Kind::Timestamp.format(event.time().as_micros()),
        "value": json::from_bytes(reply, &bytes, names),
    })
}

pub fn gap_json(gap: Option<Gap>) -> Value {
    gap.map_or(Value::Null, |gap| json!({"events_max": gap.events_max}))
}

pub fn consumer_json(consumer: &ConsumerInfo) -> Value {
    json!({
        "type": consumer.type_name,
        "name": consumer.name,
        "opened_us": consumer.opened_us,
        "ready": consumer.is_ready,
        "unacknowledged": consumer.unacknowledged,
        "lag_us": consumer.lag_us,
        "partial": consumer.is_partial,
    })
}
