//! Files from `actor list` give the actors that were listed, also after an edit, or an error.

use ringhold_actor::id::Form;

use super::*;

#[ringhold::actor]
pub mod shadow {
    pub struct State {
        pub _name: Text<8>,
        pub _handled: u64,
        pub name: Text<8>,
    }

    pub enum Message {
        Touch,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// Returns the form that the only row of a file gives an untyped key.
fn form(file: &str, args: FileArgs) -> Result<Form, String> {
    let target = Target::message(&shadow::Actor::schema(), "Touch", TypeNames::default())?;
    let loader =
        Loader::new(Input::new("stdin", file.into())?, target, args, &mut |_| ()).map_err(|failure| failure.message)?;
    loader.check(&mut |_| ()).map_err(|failure| failure.message)?;
    let mut form = None;
    let encoded = loader.encode(&mut |row| {
        form = Some(row.form);
        ControlFlow::Continue(())
    });
    assert!(encoded.is_ok());
    Ok(form.unwrap())
}

fn form_in_csv(row: &str) -> Result<Form, String> {
    form(&format!("_key,_name,_form\n{row}\n"), FileArgs::default())
}

#[test]
fn a_key_gets_its_form_unless_that_may_be_a_guess() {
    for (row, expected) in [
        ("27713,Al,name", Form::Name),
        ("27713,Al,", Form::Unknown),
        ("27713,,name", Form::Name),
        ("27713,number:27713,", Form::Number),
        ("65,A,", Form::Name),
        ("65,number:65,", Form::Unknown),
        ("65,number:65,number", Form::Number),
        ("1000,1000.0,number", Form::Unknown),
    ] {
        assert_eq!(form_in_csv(row), Ok(expected), "{row}");
    }
    for (object, expected) in [
        (r#"{"_key": 27713, "_name": null}"#, Form::Number),
        (r#"{"_key": 27713, "_name": "Al", "_form": null}"#, Form::Unknown),
        // pandas reads the name `NA` as null.
        (r#"{"_key": 16718, "_name": null, "_form": "name"}"#, Form::Name),
    ] {
        assert_eq!(form(object, FileArgs::default()), Ok(expected), "{object}");
    }
    assert_eq!(form("_name,_handled\nAl,1\n", FileArgs::default()), Ok(Form::Unknown));
}

#[test]
fn columns_that_contradict_each_other_are_refused_unless_one_is_ignored() {
    refused(form_in_csv("27713,Al,number"), "contradicts the key `Al`");
    refused(form_in_csv("7,7,name"), "7 is none");
    refused(form_in_csv("7,7,text"), "not `text`");
    refused(form_in_csv("27713,Bo,name"), "`_name` is `Bo`, which is another key");
    for (row, column, expected) in [("27713,Bo,name", "_name", Form::Name), ("27713,Al,number", "_form", Form::Unknown)]
    {
        let args = FileArgs { ignored: vec![column.into()], ..FileArgs::default() };
        assert_eq!(form(&format!("_key,_name,_form\n{row}\n"), args), Ok(expected));
    }
}

#[test]
fn untyped_keys_become_declared_keys_without_their_prefixes() {
    let file = "_key,_name,cents,_form\n27713,Al,1,name\n66,number:66,2,number\n3616816,name:007,3,name\n";
    let keys: Vec<String> = members(file, FileArgs::default()).unwrap().into_iter().map(|(key, _)| key).collect();
    assert_eq!(keys, ["Al", "66", "007"]);
    assert_eq!(members("_name,cents\nname:007,1\n", FileArgs::default()).unwrap()[0].0, "name:007");
    let numbered = member::Actor::schema().with_key(ringhold_actor::id::KeyType::U64);
    refused(load(&numbered, None, "stdin", file.as_bytes(), FileArgs::default()), "the key is a name");
}

#[test]
fn a_field_with_the_name_of_a_built_in_column_keeps_its_value() {
    let state = |file: &str| {
        load(&shadow::Actor::schema(), None, "stdin", file.as_bytes(), FileArgs::default()).unwrap().remove(0).1
    };
    let whole = state("_key,_name,_handled,`_name`,`_handled`,name\n65,A,1,inner,77,plain\n");
    assert_eq!(whole, json!({"_name": "inner", "_handled": 77, "name": "plain"}));
    assert_eq!(state("_key,_name,_handled,name\n65,A,1,plain\n"), json!({"_name": "", "_handled": 0, "name": "plain"}));
    assert_eq!(state("_key,`_name`\n65,inner\n"), json!({"_name": "inner", "_handled": 0, "name": ""}));
}
