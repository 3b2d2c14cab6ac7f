//! Fields, and their defaults.
//!
//! A default is not part of a layout's hash, so changing one converts nothing.

use serde::de::Error as _;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Out, Type, nested};

/// A field of a struct or of an enum's variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// The name, or the position if the field is unnamed.
    pub name: String,
    /// The offset from the start of the enclosing struct or enum.
    pub offset: u32,
    /// The field's type.
    pub ty: Type,
    /// The bytes of its declared default, without the zeros at their end. A default that grows keeps them, and its tail.
    pub default: Option<Vec<u8>>,
}

impl Field {
    /// Creates a field without a default.
    pub fn new(name: impl Into<String>, offset: u32, ty: Type) -> Field {
        Field { name: name.into(), offset, ty, default: None }
    }

    /// Returns whether input may leave the field out: it has a default, or is an `Option`.
    pub fn may_be_omitted(&self) -> bool {
        self.default.is_some() || self.ty.is_option()
    }

    /// Writes the field's default, or else the [initial value](Type::initial) of its type. `zeros` starts at the field.
    pub fn write_initial(&self, zeros: &mut Out<'_>) {
        match &self.default {
            Some(default) if self.ty.grows() => {
                if self.ty.accepts(default) {
                    zeros.put_copy(&self.ty, default);
                }
            }
            Some(default) => {
                let length = default.len().min(self.ty.size());
                zeros[..length].copy_from_slice(&default[..length]);
            }
            None => self.ty.write_initial(zeros),
        }
    }
}

impl Type {
    /// Returns the value in a new actor: fields have their defaults, and everything else is zero.
    pub fn initial(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.size()];
        self.write_initial(&mut Out::new(&mut bytes));
        bytes
    }

    /// Returns whether the [initial value](Type::initial) contains a default.
    pub fn has_defaults(&self) -> bool {
        match self {
            Type::Array(item, _) => item.has_defaults(),
            _ => self.initial_fields().iter().any(|field| field.default.is_some() || field.ty.has_defaults()),
        }
    }

    pub(super) fn write_initial(&self, zeros: &mut Out<'_>) {
        match self {
            Type::Array(item, length) if item.has_defaults() => {
                for index in 0..*length as usize {
                    item.write_initial(&mut zeros.at(index * item.size()));
                }
            }
            _ => {
                for field in self.initial_fields() {
                    field.write_initial(&mut zeros.at(field.offset as usize));
                }
            }
        }
    }

    /// Returns the fields that the initial value has. A collection starts empty, and an enum as its first variant.
    fn initial_fields(&self) -> &[Field] {
        match self {
            Type::Struct(_) if self.is_record() => self.fields(),
            Type::Enum(of) => of.variants.first().map_or(&[], |first| &first.fields),
            _ => &[],
        }
    }
}

/// In the binary form, this byte and the default follow the name. Stored lineages without defaults thus keep their encoding.
const DEFAULT_FOLLOWS: u8 = 0;

impl Serialize for Field {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if !to.is_human_readable() {
            let default = self.default.iter().flat_map(|default| [&DEFAULT_FOLLOWS].into_iter().chain(default));
            let name: Vec<u8> = self.name.bytes().chain(default.copied()).collect();
            return (name, self.offset, &self.ty).serialize(to);
        }
        let mut object = to.serialize_struct("Field", 3 + usize::from(self.default.is_some()))?;
        object.serialize_field("name", &self.name)?;
        object.serialize_field("offset", &self.offset)?;
        object.serialize_field("ty", &self.ty)?;
        if let Some(default) = &self.default {
            object.serialize_field("default", default)?;
        }
        object.end()
    }
}

impl<'de> Deserialize<'de> for Field {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Field, D::Error> {
        #[derive(Deserialize)]
        struct Readable {
            name: String,
            offset: u32,
            #[serde(deserialize_with = "nested")]
            ty: Type,
            default: Option<Vec<u8>>,
        }
        #[derive(Deserialize)]
        struct Binary(Vec<u8>, u32, #[serde(deserialize_with = "nested")] Type);

        if from.is_human_readable() {
            let Readable { name, offset, ty, default } = Readable::deserialize(from)?;
            return Ok(Field { name, offset, ty, default });
        }
        let Binary(bytes, offset, ty) = Binary::deserialize(from)?;
        let mut parts = bytes.splitn(2, |byte| *byte == DEFAULT_FOLLOWS);
        let name = str::from_utf8(parts.next().unwrap_or_default()).map_err(D::Error::custom)?;
        Ok(Field { name: name.into(), offset, ty, default: parts.next().map(Vec::from) })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::actor::Actor;
    use crate::json::{self, TypeNames};
    use crate::plain::Plain;

    #[crate::actor]
    pub mod till {
        const FEE: i64 = 30;

        pub struct Tariff {
            #[default(FEE + 1)]
            pub fee: i64,
            pub percent: u8,
        }

        pub enum Payment {
            Cash,
            Card { limit: Decimal },
        }

        pub struct State {
            pub tariffs: [Tariff; 2],
            pub later: Ring<Tariff, 2>,
            #[default(Tariff { fee: 0, percent: 7 })]
            pub own: Tariff,
            #[default(Some(("-1.234567890123456789012345678E+9", [Decimal::new(5, 1); 2])))]
            pub prices: Option<(Decimal, [Decimal; 2])>,
            #[default([("a", [1, 2]), ("b", [])])]
            pub seats: Map<Text<2>, Set<u8, 2>, 3>,
            #[default(Payment::Card { limit: "12.50" })]
            pub payment: Payment,
            #[default("123E4567-e89b-12d3-a456-426614174000")]
            pub id: Uuid,
            #[default((Date::from_days(1), Duration::from_secs(2), f32::INFINITY))]
            pub others: (Date, Duration, f32),
        }

        pub enum Message {
            Pay {
                cents: i64,
                #[default("EUR")]
                currency: Text<3>,
                note: Option<u8>,
            },
            Close {
                #[default(true)]
                is_final: bool,
            },
        }

        pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
    }

    #[test]
    fn a_new_state_has_the_defaults_of_its_fields_and_of_theirs() {
        let state = till::Actor::schema().state;
        let tariff = json!({"fee": 31, "percent": 0});
        let expected = json!({
            "tariffs": [tariff, tariff],
            "later": [],
            "own": {"fee": 0, "percent": 7},
            "prices": ["-1234567890.123456789012345678", ["0.5", "0.5"]],
            "seats": {"a": [1, 2], "b": []},
            "payment": {"Card": {"limit": "12.50"}},
            "id": "123e4567-e89b-12d3-a456-426614174000",
            "others": ["1970-01-02", "2s", "inf"],
        });
        assert_eq!(json::from_bytes(&state, &state.initial(), &TypeNames::default()), Some(expected));
        assert_eq!(till::State::default().to_bytes(), state.initial());
    }

    #[test]
    fn json_may_omit_only_options_and_fields_with_defaults() {
        let (message, names) = (till::Actor::schema().message, TypeNames::default());
        let read =
            |value| json::to_bytes(&message, &value, &names).map(|it| json::from_bytes(&message, &it, &names).unwrap());
        assert_eq!(
            read(json!({"Pay": {"cents": 5}})),
            Ok(json!({"Pay": {"cents": 5, "currency": "EUR", "note": null}}))
        );
        assert_eq!(read(json!("Close")), Ok(json!({"Close": {"is_final": true}})));
        assert_eq!(read(json!({"Pay": {}})).unwrap_err().found, "no field `cents`");
        assert_eq!(
            read(json!({"Pay": {"cents": 5, "curency": "USD"}})).unwrap_err().found,
            "the unknown field `curency`"
        );
    }

    #[test]
    fn a_schema_keeps_its_defaults_as_text() {
        let schema = till::Actor::schema();
        assert_eq!(json::schema_from_text(json::schema_to_text(&schema).as_bytes()), Some(schema));
    }
}
