//! The paths below `/events`.

use ringhold_actor::schema::Schema;
use serde_json::json;

use super::schemas::{array, object, reference};
use super::shared::{count, text};
use super::{Document, Operation, answer};
use crate::body::JSON;
use crate::sse::EVENT_STREAM;

const BATCHES: &str = "Server-sent events, each with one JSON value. `batch`: events, or a gap. Post its receipt to /events/ack. \
                       `failed`: the stream ends. `x-events` has the schema of each. An event has the layout of the version that \
                       emitted it.";

impl Document {
    pub(super) fn add_consumers(&mut self) {
        let flag = || json!({"type": "boolean"});
        let names = [("type", text()), ("name", text())];
        let counts = ["opened_us", "unacknowledged", "lag_us"].map(|name| (name, count()));
        let fields = names.clone().into_iter().chain(counts).chain([("ready", flag()), ("partial", flag())]);
        let listed = answer("The consumers.", JSON, array(self.schemas.define("Consumer", object(fields))));
        let list = Operation::get("list_consumers".into(), "List the consumers of events", &["timeout"], listed);
        self.path("cluster", "/events".into(), list);

        let receipt = self.schemas.define("Receipt", object([("receipt", text())]));
        let acked = self.schemas.define("Acknowledged", object([("acknowledged", flag())]));
        let acked = answer("The acknowledgement is durable.", JSON, acked);
        let ack = Operation::get("acknowledge".into(), "Acknowledge a batch of events", &["timeout"], acked);
        let request = Some(json!({JSON: {"schema": receipt}}));
        self.path("cluster", "/events/ack".into(), Operation { method: "post", request, ..ack });

        let what = self.schemas.define("DeletedConsumer.What", object(names));
        self.schemas.define("DeletedConsumer", object([("deleted", what)]));
        self.schemas.define("Gap", object([("events_max", json!({"type": ["integer", "null"]}))]));
        let name = json!({"name": "consumer", "in": "path", "required": true, "schema": text()});
        self.in_paths.insert("consumer".into(), name);
    }

    pub(super) fn add_events(&mut self, of: &Schema, id: &str, segment: &str) {
        let path = format!("/events/{segment}/{{consumer}}");
        let value = self.schemas.of(&of.name, &of.reply);
        let event = object([("id", text()), ("key", reference("Key")), ("time", text()), ("value", value)]);
        let gap = json!({"oneOf": [reference("Gap"), {"type": "null"}]});
        let batch = object([("events", array(event)), ("gap", gap), ("receipt", text())]);
        let mut batches = answer(BATCHES, EVENT_STREAM, text());
        batches["x-events"] = json!({"batch": batch, "failed": reference("Problem")});
        let summary = "Open a consumer, which fences its previous instance, and follow its events";
        let follow = Operation::get(
            format!("events_{id}"),
            summary,
            &["consumer", "accept_gaps", "integers", "timeout"],
            batches,
        );
        self.path(&of.name, path.clone(), follow);

        let deleted = answer("The consumer no longer exists.", JSON, reference("DeletedConsumer"));
        // `delete_consumer_x` would be the id for deleting an actor of the type `consumer_x`.
        let delete =
            Operation::get(format!("unsubscribe_{id}"), "Delete a consumer", &["consumer", "timeout"], deleted);
        self.path(&of.name, path, Operation { method: "delete", ..delete });
    }
}
