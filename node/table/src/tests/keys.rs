//! `_key` and `_name` of the types that declare their keys.

use std::sync::Arc;

use ringhold_actor::id::{Form, Key, KeyType};
use ringhold_actor::json::TypeNames;
use ringhold_actor::plain::Plain;
use ringhold_actor::schema::{Schema, Type};

use crate::{Filter, Row, Rows, Selection};

fn schema(key: KeyType) -> Schema {
    let state = Type::structure("State", 8, 8, &[("cents", 0, i64::describe, None)]);
    let message = Type::enumeration("Message", 4, 4, &[("Read", &[])]);
    let reply = message.clone();
    Schema { name: "account".into(), about: String::new(), threads_per_actor: 1, state, message, reply }.with_key(key)
}

/// Returns the chosen columns of an actor with -1 cents as JSON, or nothing unless it matches the filter.
fn listed(of: KeyType, key: &str, columns: &str, filter: &str, names: &TypeNames) -> String {
    let (schema, key) = (schema(of), of.parse(key).unwrap());
    let mut state = vec![0xff; schema.state.size()];
    key.write(&schema.state, &mut state);
    let (row, mut packed) = (Row { key: key.key, handled: key.form().join(0), faults: 0, state: &state }, Vec::new());
    let selection = Arc::new(Selection::parse(Some(columns), &schema.state).unwrap());
    if Filter::parse(filter, &schema.state).unwrap().matches(&row) {
        selection.pack(&row, &mut packed);
    }
    let (rows, mut out) = (Rows::new(selection, packed).unwrap(), Vec::new());
    let has_name = columns.contains("_name");
    assert!(rows.is_empty() || rows.full_key(0) == if has_name { key } else { key.with_form(Form::Unknown) });
    rows.write_json_lines(names, &mut out);
    String::from_utf8(out).unwrap().trim_end().into()
}

#[test]
fn a_stored_key_is_the_name_and_filters_compare_it() {
    let text = |key, filter| listed(KeyType::Text(20), key, "_name, *", filter, &TypeNames::default());
    assert_eq!(text("007", "_name = '007'"), r#"{"_name":"007","cents":-1}"#);
    assert_eq!(text("ada@example.com", "_name >= 'a' and _name < 'b'"), r#"{"_name":"ada@example.com","cents":-1}"#);
    assert_eq!(text("007", "_name = '7' or _name is null"), "");

    let uuid = "123e4567-e89b-12d3-a456-426614174000";
    let filter = format!("_name = '{}'", uuid.to_uppercase());
    assert_eq!(
        listed(KeyType::Uuid, uuid, "_name", &filter, &TypeNames::default()),
        format!(r#"{{"_name":"{uuid}"}}"#)
    );
}

#[test]
fn a_u64_key_never_gets_a_name() {
    let number = |of| {
        listed(
            of,
            if of == KeyType::U64 { "31024" } else { "0y" },
            "_key, _name",
            "_key = 31024",
            &TypeNames::default(),
        )
    };
    assert_eq!(number(KeyType::Untyped), r#"{"_key":31024,"_name":"0y"}"#);
    assert_eq!(number(KeyType::U64), r#"{"_key":31024,"_name":null}"#);
    assert_eq!(listed(KeyType::U64, "31024", "_key", "_name is null", &TypeNames::default()), r#"{"_key":31024}"#);
    assert!(Filter::parse("_name = '0y'", &schema(KeyType::U64).state).unwrap_err().to_string().contains("use `_key`"));
}

#[test]
fn integers_of_64_bits_can_be_strings_that_name_their_actor() {
    let strings = TypeNames::default().with_string_integers();
    let row = |of, key| listed(of, key, "_key, _faults, cents", "cents < 0", &strings);
    assert_eq!(row(KeyType::U64, "65"), r#"{"_key":"65","_faults":0,"cents":"-1"}"#);
    assert_eq!(row(KeyType::Untyped, "A"), r#"{"_key":"number:65","_faults":0,"cents":"-1"}"#);
    assert!(row(KeyType::Untyped, "hash:ada").contains(&format!("\"{}\"", Key::hashed("ada").0)));
}

#[test]
fn a_name_and_the_number_with_its_bits_are_listed_and_found_apart() {
    let row = |key, filter: &str| listed(KeyType::Untyped, key, "_name, _handled", filter, &TypeNames::default());
    assert_eq!(row("Al", "_name = 'Al' and _key = 27713"), r#"{"_name":"Al","_handled":0}"#);
    assert_eq!(row("A", "_handled = 0"), r#"{"_name":"A","_handled":0}"#);
    assert_eq!(row("number:27713", "_name is null"), r#"{"_name":null,"_handled":0}"#);
    for (key, other) in [("number:27713", "Al"), ("Al", "number:27713")] {
        for filter in [format!("_name = '{other}'"), format!("_key = '{other}'"), format!("_key in (7, -1, '{other}')")]
        {
            assert_eq!(row(key, &filter), "", "{filter}");
        }
        for filter in ["_key = 'whichever:Al'", "_name = 'whichever:Al'", "_key in (27713, 'Bo')"] {
            assert_ne!(row(key, filter), "", "{filter}");
        }
    }
}

#[test]
fn the_form_tells_a_name_from_a_guess() {
    let row = |key, filter| listed(KeyType::Untyped, key, "_name, _form", filter, &TypeNames::default());
    assert_eq!(row("Al", "_form = 'name'"), r#"{"_name":"Al","_form":"name"}"#);
    assert_eq!(row("whichever:Al", "_form is null"), r#"{"_name":"Al","_form":null}"#);
    assert_eq!(row("whichever:Al", "_form = 'name'"), "");
    for number in ["number:27713", "whichever:7"] {
        assert_eq!(row(number, "_form = 'number'"), r#"{"_name":null,"_form":"number"}"#);
    }
}
