//! JSON Schemas of the values of actors, as [`ringhold_actor::json`] writes them.

use ringhold_actor::json::{TypeNames, from_bytes, may_be_null};
use ringhold_actor::schema::{Collection, Enum, Field, Out, Scalar, Shape, Type};
use ringhold_actor::time;
use serde_json::{Map, Value, json};

/// The named schemas of a document.
#[derive(Default)]
pub struct Schemas(pub Map<String, Value>);

pub fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Describes an object with exactly these fields.
pub fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    let properties: Map<String, Value> = fields.into_iter().map(|(name, schema)| (name.into(), schema)).collect();
    let required: Vec<&String> = properties.keys().collect();
    json!({"type": "object", "required": required, "additionalProperties": false, "properties": properties})
}

pub fn array(items: Value) -> Value {
    json!({"type": "array", "items": items})
}

pub fn tuple(items: Vec<Value>) -> Value {
    json!({"type": "array", "minItems": items.len(), "maxItems": items.len(), "prefixItems": items})
}

pub fn integer(format: &str, min: i64, max: u64) -> Value {
    json!({"type": "integer", "format": format, "minimum": min, "maximum": max})
}

/// Returns the letters and digits of a name in lower case. Generators would make one identifier of names that differ in no more.
pub fn essence(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|c| c.to_ascii_lowercase()).collect()
}

impl Schemas {
    /// Adds a schema and returns a reference to it. If another has its name, it gets a number too.
    pub fn define(&mut self, name: &str, schema: Value) -> Value {
        let base = name.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "_");
        let mut name = base.clone();
        for number in 2.. {
            let wanted = essence(&name);
            match self.0.iter().find(|(taken, _)| essence(taken) == wanted) {
                Some((taken, other)) if *other == schema => return reference(taken),
                Some(_) => name = format!("{base}{number}"),
                None => break,
            }
        }
        self.0.insert(name.clone(), schema);
        reference(&name)
    }

    /// Describes a type. The names of its structs and enums are prefixed with the actor type's name.
    pub fn of(&mut self, actor: &str, ty: &Type) -> Value {
        match ty.shape() {
            Shape::Scalar(Scalar::Bool) => json!({"type": "boolean"}),
            Shape::Scalar(Scalar::F32) => self.float("float"),
            Shape::Scalar(Scalar::F64) => self.float("double"),
            Shape::Scalar(scalar) => {
                let range = scalar.range().expect("the other scalars are integers");
                let format = format!("{}int{}", if scalar.is_signed() { "" } else { "u" }, 8 * scalar.size());
                integer(&format, *range.start() as i64, *range.end() as u64)
            }
            Shape::ActorId => self.actor_id(),
            Shape::Array(item, length) => {
                json!({"type": "array", "items": self.of(actor, item), "minItems": length, "maxItems": length})
            }
            Shape::Text(_) if ty.is_uuid() => json!({
                "type": "string",
                "pattern": "^([0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12})?$",
                "description": "A UUID, or empty.",
            }),
            Shape::Text(bytes) => {
                json!({"type": "string", "maxLength": bytes, "description": format!("Up to {bytes} bytes of UTF-8, without NUL.")})
            }
            Shape::String => json!({"type": "string"}),
            Shape::Time(time::Kind::Timestamp) => json!({"type": "string", "format": "date-time"}),
            Shape::Time(time::Kind::Duration) => json!({
                "type": "string",
                "pattern": r"^-?[0-9]{1,13}(\.[0-9]{1,6})?s$",
                "description": "A duration in seconds, such as `1.5s`.",
            }),
            Shape::Time(time::Kind::Date) => json!({"type": "string", "format": "date"}),
            Shape::Decimal => json!({
                "type": "string",
                "format": "decimal",
                "pattern": r"^-?[0-9]{1,28}(\.[0-9]{1,34})?(E[+-][0-9]{1,6})?$",
                "description": "A decimal number of up to 28 digits, such as `12.50`.",
            }),
            Shape::Ring(layout) | Shape::Map(layout) | Shape::Set(layout) => self.collection(actor, &layout),
            Shape::Tuple(items) => tuple(items.iter().map(|item| self.of(actor, &item.ty)).collect()),
            Shape::Struct(named) => {
                let fields = self.fields(actor, &named.fields);
                // A state's name ends with the type of its key.
                self.define(&format!("{actor}.{}", named.name.split('<').next().unwrap_or_default()), fields)
            }
            Shape::Option(some) => {
                let mut value = self.of(actor, &some.ty);
                if may_be_null(&some.ty) {
                    value = self.define(&format!("{actor}.Some.{}", some.ty.name()), object([("Some", value)]));
                }
                json!({"oneOf": [value, {"type": "null"}]})
            }
            Shape::Enum(named) => self.variants(actor, named),
        }
    }

    fn fields(&mut self, actor: &str, fields: &[Field]) -> Value {
        let mut schema = object(fields.iter().map(|field| (field.name.as_str(), self.of(actor, &field.ty))));
        let needed = fields.iter().filter(|field| !field.may_be_omitted());
        schema["required"] = needed.map(|field| field.name.as_str()).collect();
        for field in fields.iter().filter(|field| field.default.is_some()) {
            let mut bytes = vec![0; field.ty.size()];
            field.write_initial(&mut Out::new(&mut bytes));
            schema["properties"][&field.name]["default"] = from_bytes(&field.ty, &bytes, &TypeNames::default()).into();
        }
        schema
    }

    fn variants(&mut self, actor: &str, of: &Enum) -> Value {
        let (name, mut choices) = (format!("{actor}.{}", of.name), Vec::new());
        let (bare, others): (Vec<_>, Vec<_>) = of.variants.iter().partition(|variant| variant.fields.is_empty());
        for variant in others {
            let name = format!("{name}.{}", variant.name);
            let value = match variant.held() {
                Some(held) => self.of(actor, &held.ty),
                None => {
                    let fields = self.fields(actor, &variant.fields);
                    self.define(&format!("{name}.Fields"), fields)
                }
            };
            choices.push(self.define(&name, object([(variant.name.as_str(), value)])));
        }
        let words = json!({"type": "string", "enum": bare.iter().map(|variant| &variant.name).collect::<Vec<_>>()});
        let schema = match (bare.is_empty(), choices.is_empty()) {
            (true, true) => json!({"description": "It has no values.", "not": {}}),
            (false, true) => words,
            (has_no_words, false) => {
                choices.extend((!has_no_words).then(|| self.define(&format!("{name}.WithoutFields"), words)));
                json!({"oneOf": choices})
            }
        };
        self.define(&name, schema)
    }

    fn collection(&mut self, actor: &str, layout: &Collection) -> Value {
        let mut schema = match layout.columns[..] {
            [(_, key), (_, value)] if layout.has_named_keys() => {
                let about = format!("A map. Its keys are of the type `{}`, written as text.", key.name());
                let values = self.of(actor, value);
                json!({"type": "object", "description": about, "additionalProperties": values})
            }
            [(_, item)] if layout.is_set() => {
                let items = self.of(actor, item);
                json!({"type": "array", "description": "A set.", "uniqueItems": true, "items": items})
            }
            _ => {
                let mut cells: Vec<Value> = layout.columns.iter().map(|(_, ty)| self.of(actor, ty)).collect();
                let (about, item) = match layout.is_map() {
                    true => ("A map, as pairs of key and value.", tuple(cells)),
                    false if layout.grows() => ("A list.", cells.remove(0)),
                    false => ("A ring, the oldest item first.", cells.remove(0)),
                };
                json!({"type": "array", "description": about, "items": item})
            }
        };
        if !layout.grows() {
            schema[if layout.has_named_keys() { "maxProperties" } else { "maxItems" }] = layout.capacity.into();
        }
        schema
    }

    fn float(&mut self, format: &str) -> Value {
        let special = self.define("NotFinite", json!({"type": "string", "enum": ["NaN", "inf", "-inf"]}));
        json!({"oneOf": [{"type": "number", "format": format}, special]})
    }

    /// A timer has the layout of an actor id, so a type's schema cannot tell them apart.
    fn actor_id(&mut self) -> Value {
        let of = json!({"type": ["string", "null"], "description": "The actor type's name, or its id in hex; null for a client."});
        let id = self.define("ActorId", object([("type", of), ("key", reference("Key"))]));
        let timer =
            json!({"type": "string", "enum": ["a timer"], "description": "A timer that is set. It cannot be sent."});
        json!({"oneOf": [id, self.define("Timer", timer), {"type": "null"}]})
    }
}
