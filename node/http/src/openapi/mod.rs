//! `/openapi.json`: an OpenAPI 3.1 document with the paths and schemas of the cluster's actor types.

mod events;
mod schemas;
mod shared;

use std::collections::BTreeSet;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ringhold_actor::id::KeyType;
use ringhold_actor::schema::{Schema, Type};
use ringhold_table::Selection;
use serde_json::{Map, Value, json};

use super::body::{self, JSON, JSON_LINES, Request, Response};
use super::caller::Caller;
use super::error::Error;
use super::query::Query;
use super::site::Site;
use super::sse::EVENT_STREAM;
use schemas::{Schemas, array, essence, object, reference};
use shared::{count, text};

const ACCEPTED: &str = "It is durable, or only admitted if the type is `fast`. It is handled later.";

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'-');

const ABOUT: &str = "The actors and tables of a Ringhold cluster, as `ringhold http` serves them. Integers have up to 64 bits: use a \
                     JSON parser that keeps them exact, or `integers=string`. A request has at most 8 MiB. After 429 or 503 it is safe to send a message \
                     again; after 504 it may have been handled, so send it again only if it had an `Idempotency-Key`.";

const EVENTS: &str = "Server-sent events, each with one JSON value. `rows`: actors that have changed. `deleted`, `unmatched`: actors \
                      that no longer exist, or do not match. `reset`: forget the actors of these shards; all that match follow. \
                      `behind`: a device is temporarily unreadable. `progress`: its id covers all events before it. `copied`: the \
                      table is complete after `start=all` or a reset. `failed`: the stream ends. `x-events` has the schema of each.";

pub async fn serve(site: &Site, caller: &Caller, request: &Request) -> Result<Response, Error> {
    Query::parse(request.uri(), &[])?;
    let (session, _) = caller.cluster.present_session(caller.deadline).await?;
    let mut document = Document::new();
    session.types.iter().for_each(|of| document.add(&of.schema));
    let mut document = document.finish(&site.url(request.headers()));
    if site.has_login {
        let about = "A token from `ringhold http token create`.";
        document["components"]["securitySchemes"] =
            json!({"token": {"type": "http", "scheme": "bearer", "description": about}});
        document["security"] = json!([{"token": []}]);
    }
    Ok(body::json(&document))
}

struct Document {
    paths: Map<String, Value>,
    schemas: Schemas,
    errors: Map<String, Value>,
    /// The path parameters: one for each type of keys, and a consumer's name.
    in_paths: Map<String, Value>,
    /// The [`essence`] of each type's part of operation ids.
    ids: BTreeSet<String>,
}

/// One method of one path.
struct Operation<'a> {
    id: String,
    summary: &'a str,
    parameters: &'a [&'a str],
    method: &'a str,
    /// The content of the request by its type, for POST.
    request: Option<Value>,
    status: &'a str,
    response: Value,
}

impl<'a> Operation<'a> {
    fn get(id: String, summary: &'a str, parameters: &'a [&'a str], response: Value) -> Operation<'a> {
        Operation { id, summary, parameters, method: "get", request: None, status: "200", response }
    }
}

fn answer(about: &str, content_type: &str, schema: Value) -> Value {
    json!({"description": about, "content": {content_type: {"schema": schema}}})
}

impl Document {
    fn new() -> Document {
        let (schemas, errors) = (shared::schemas(), shared::errors());
        let mut document = Document { paths: Map::new(), schemas, errors, in_paths: Map::new(), ids: BTreeSet::new() };
        let types = answer("The actor types.", JSON, array(reference("ActorType")));
        document.path(
            "cluster",
            "/actors".into(),
            Operation::get("list_types".into(), "List the actor types", &["timeout"], types),
        );
        document.add_consumers();
        document
    }

    fn add(&mut self, of: &Schema) {
        let mut id = of.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        // The batches of `x` and the single messages of `many_x` would share their operation ids.
        let parts = |id: &str| [essence(id), essence(&format!("many_{id}"))];
        while parts(&id).iter().any(|part| self.ids.contains(part)) {
            id.push('2');
        }
        self.ids.extend(parts(&id));
        let segment = utf8_percent_encode(&of.name, ESCAPED).to_string();
        self.add_actors(of, &id, &segment);
        self.add_broadcasts(of, &id, &segment);
        self.add_tables(of, &id, &segment);
        self.add_events(of, &id, &segment);
    }

    fn add_actors(&mut self, of: &Schema, id: &str, segment: &str) {
        let name = of.name.as_str();
        let [message, reply, state] = [&of.message, &of.reply, &of.state].map(|ty| self.schemas.of(name, ty));
        let mut define = |part: &str, schema| self.schemas.define(&format!("{name}.{part}"), schema);
        let (in_path, schema) = shared::key(of.key_type());
        let key = match of.key_type() {
            KeyType::Untyped | KeyType::U64 => ("key", reference("Key")),
            KeyType::Text(_) | KeyType::Uuid => ("key", schema.clone()),
        };
        let described = json!({"name": "key", "in": "path", "required": true, "schema": schema});
        self.in_paths.insert(in_path.clone(), described);
        let of_actor = &[in_path.as_str(), "tenant", "timeout", "integers"];
        let line = define("Line", object([key.clone(), ("message", message.clone())]));
        let replied = define("Replied", object([key.clone(), ("reply", reply.clone())]));
        let failed = define("NotReplied", object([key.clone(), ("error", reference("Problem"))]));
        let place =
            [("type", text()), key, ("device", text()), ("worker", count()), ("handled", count()), ("faults", count())];
        let rest = [("state", state), ("version", json!({"type": ["integer", "null"]}))];
        let actor = define("Actor", object(place.into_iter().chain(rest)));

        let one = json!({JSON: {"schema": message}});
        // The server takes any content type, and recognizes an array by its bracket.
        let many = json!({JSON: {"schema": array(line.clone())}, JSON_LINES: {"schema": line}, "application/octet-stream": {"schema": {"type": "string", "format": "binary"}}});
        let admitted = |schema| answer(ACCEPTED, JSON, reference(schema));
        let outcome = json!({"oneOf": [replied, failed]});
        let about = "An answer for each message, in their order: an array for an array, and otherwise lines.";
        let mut answers = answer(about, JSON, array(outcome.clone()));
        answers["content"][JSON_LINES] = json!({"schema": outcome});
        let posts = [
            (
                "{key}/ask",
                "ask",
                "Send a message and wait for the reply",
                &one,
                "200",
                answer("The reply.", JSON, reply),
            ),
            ("{key}/tell", "tell", "Send a message", &one, "202", admitted("Sent")),
            ("ask", "ask_many", "Send many messages and wait for the replies", &many, "200", answers),
            ("tell", "tell_many", "Send many messages", &many, "202", admitted("SentMany")),
        ];
        for (end, verb, summary, request, status, response) in posts {
            let parameters = &[in_path.as_str(), "timeout", "integers", "traceparent", "Idempotency-Key"]
                [usize::from(!end.starts_with("{key}"))..];
            let (id, request) = (format!("{verb}_{id}"), Some(request.clone()));
            self.path(
                name,
                format!("/actors/{segment}/{end}"),
                Operation { id, summary, parameters, method: "post", request, status, response },
            );
        }
        let actor = answer("The actor as it is now.", JSON, actor);
        let inspect = Operation::get(format!("inspect_{id}"), "Read an actor's state", of_actor, actor);
        self.path(name, format!("/actors/{segment}/{{key}}"), inspect);
        let deleted = answer("The actor no longer exists.", JSON, reference("Deleted"));
        let delete = Operation::get(format!("delete_{id}"), "Delete an actor", of_actor, deleted);
        self.path(name, format!("/actors/{segment}/{{key}}"), Operation { method: "delete", ..delete });
        let about = answer(&format!("The actor type. {}", of.about), JSON, reference("ActorType"));
        self.path(
            name,
            format!("/actors/{segment}"),
            Operation::get(format!("describe_{id}"), "Describe the type", &["timeout"], about),
        );
    }

    fn add_broadcasts(&mut self, of: &Schema, id: &str, segment: &str) {
        let request = Some(json!({JSON: {"schema": self.schemas.of(&of.name, &of.message)}}));
        let admitted = answer(ACCEPTED, JSON, reference("SentEvery"));
        // `tell_every_x` would be the id of a tell to the type `every_x`.
        let tell = Operation::get(format!("broadcast_{id}"), "Send a message to every actor", &["timeout"], admitted);
        let tell = Operation { method: "post", request: request.clone(), status: "202", ..tell };
        self.path(&of.name, format!("/actors/{segment}/tell-every"), tell);
        let settled = answer("All ticks have finished.", JSON, reference("Stepped"));
        let summary = "Send a message to every actor, and wait for all messages that follow";
        let step = Operation::get(format!("step_every_{id}"), summary, &["ticks", "timeout"], settled);
        self.path(&of.name, format!("/actors/{segment}/step-every"), Operation { method: "post", request, ..step });
    }

    fn add_tables(&mut self, of: &Schema, id: &str, segment: &str) {
        let (name, row) = (of.name.as_str(), self.row(of));
        let rows = json!({
            "description": "The rows. If the table breaks off, the connection is closed before the end of the chunked body.",
            "headers": {
                "Ringhold-At-Us": {"description": "The table's moment, in microseconds since 1970.", "schema": count()},
                "Ringhold-Matching": {"description": "With `sort`: how many actors match, whatever the limit.", "schema": count()},
            },
            "content": {JSON: {"schema": array(row.clone())}, JSON_LINES: {"schema": row}, "text/csv": {"schema": text()}},
        });
        let parameters =
            &["format", "where", "sort", "limit", "columns", "escape", "bom", "integers", "tenant", "timeout"];
        let list = Operation::get(format!("table_{id}"), "Read all actors at one moment", parameters, rows);
        self.path(name, format!("/tables/{segment}"), list);

        let counted = answer("How many actors match.", JSON, reference("Count"));
        let count = Operation::get(format!("count_{id}"), "Count actors", &["where", "tenant", "timeout"], counted);
        self.path(name, format!("/tables/{segment}/count"), count);

        let mut events = answer(EVENTS, EVENT_STREAM, text());
        events["x-events"] = json!({
            "rows": array(row),
            "deleted": array(reference("RowKey")),
            "unmatched": array(reference("RowKey")),
            "reset": reference("Reset"),
            "behind": reference("Lacking"),
            "progress": {"type": "object"},
            "copied": {"type": "object"},
            "failed": reference("Problem"),
        });
        let parameters = &["where", "columns", "start", "unmatched", "integers", "tenant", "Last-Event-ID"];
        let follow = Operation::get(format!("changes_{id}"), "Follow the changes of actors", parameters, events);
        self.path(name, format!("/changes/{segment}"), follow);
    }

    /// Describes a row with the default columns. None is required, since a request may choose others.
    fn row(&mut self, of: &Schema) -> Value {
        let mut schemas = vec![count(), json!({"type": ["string", "null"]}), count(), count()];
        if let Type::Struct(state) = &of.state {
            schemas.extend(state.fields.iter().map(|field| self.schemas.of(&of.name, &field.ty)));
        }
        let selection = Selection::parse(None, &of.state).expect("the default columns need no parsing");
        let properties: Map<String, Value> = selection.names().into_iter().map(String::from).zip(schemas).collect();
        self.schemas.define(&format!("{}.Row", of.name), json!({"type": "object", "properties": properties}))
    }

    fn path(&mut self, tag: &str, path: String, operation: Operation) {
        let Operation { id, summary, parameters, method, request, status, response } = operation;
        let shared = |part, name: &str| json!({"$ref": format!("#/components/{part}/{name}")});
        let parameters: Vec<Value> = parameters.iter().map(|name| shared("parameters", name)).collect();
        let errors = self.errors.keys().map(|status| (status.clone(), shared("responses", status)));
        let responses: Map<String, Value> = [(status.into(), response)].into_iter().chain(errors).collect();
        let mut described = json!({"operationId": id, "tags": [tag], "summary": summary, "parameters": parameters, "responses": responses});
        if let Some(content) = request {
            described["requestBody"] = json!({"required": true, "content": content});
        }
        self.paths.entry(path).or_insert_with(|| json!({}))[method] = described;
    }

    fn finish(self, url: &str) -> Value {
        let parameters: Map<String, Value> = self.in_paths.into_iter().chain(shared::parameters()).collect();
        json!({
            "openapi": "3.1.0",
            "info": {"title": "Ringhold", "version": env!("CARGO_PKG_VERSION"), "description": ABOUT},
            "servers": [{"url": url}],
            "paths": self.paths,
            "components": {"schemas": self.schemas.0, "parameters": parameters, "responses": self.errors},
        })
    }
}
