//! Files as people save them give the rows of a clean file, or an error that names the cause.

mod exact;
mod formats;
mod listings;

use std::ops::ControlFlow;

use clap::{Args, Command, FromArgMatches};
use ringhold_actor::actor::Actor;
use ringhold_actor::id::Key;
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::schema::Schema;
use ringhold_wire::producer::FINGERPRINT_BYTES_MAX;
use serde_json::{Value, json};

use super::columns::Target;
use super::fingerprint::{Fingerprint, Hashes};
use super::input::{CELL_BYTES_MAX, Input, LINE_BYTES_MAX};
use super::loader::Loader;
use super::number::Mark;
use super::options::FileArgs;
use crate::shipped::account;

#[ringhold::actor(key = Text<40>)]
pub mod member {
    pub enum Tier {
        Basic,
        Gold,
    }

    pub struct Limits {
        pub daily: u32,
        pub weekly: u32,
    }

    pub struct State {
        pub cents: i64,
        pub rate: f64,
        pub full_name: Text<24>,
        pub active: bool,
        pub tier: Tier,
        pub credit: Option<u32>,
        pub note: Option<Text<8>>,
        pub limits: Limits,
        pub seen: Option<Timestamp>,
        pub idle: Duration,
    }

    pub enum Message {
        Close,
        Pay { cents: i64, rate: f64 },
    }

    pub fn handle(state: &mut State, message: Message, _ctx: &mut Context) {
        match message {
            Message::Close => state.active = false,
            Message::Pay { cents, rate } => {
                state.cents += cents;
                state.rate = rate;
            }
        }
    }
}

type Loaded = Result<Vec<(String, Value)>, String>;

fn by_id() -> FileArgs {
    FileArgs { key_column: Some("id".into()), ..FileArgs::default() }
}

/// Parses options, which follow `--key id`.
fn with(options: &str) -> FileArgs {
    let words = ["load", "--key", "id"].into_iter().chain(options.split_whitespace());
    FileArgs::from_arg_matches(&FileArgs::augment_args(Command::new("load")).try_get_matches_from(words).unwrap())
        .unwrap()
}

/// Returns the key and the value of each row: a message with this name, or a state.
fn load(schema: &Schema, message: Option<&str>, name: &str, file: &[u8], args: FileArgs) -> Loaded {
    let target = match message {
        Some(message) => Target::message(schema, message, TypeNames::default())?,
        None => Target::state(schema, TypeNames::default()),
    };
    let (ty, input) = (target.ty.clone(), Input::new(name, file.to_vec())?);
    let loader = Loader::new(input, target, args, &mut |_| ()).map_err(|failure| failure.message)?;
    let (checked, mut rows) = (loader.check(&mut |_| ()).map_err(|failure| failure.message)?, Vec::new());
    let encoded = loader.encode(&mut |row| {
        let key =
            if message.is_some() { row.key.0.to_string() } else { schema.key_in_state(row.key, row.bytes).to_string() };
        rows.push((key, json::from_bytes(&ty, row.bytes, &TypeNames::default()).unwrap()));
        ControlFlow::Continue(())
    });
    assert!(encoded.is_ok() && checked.rows == rows.len() as u64);
    Ok(rows)
}

fn payments(file: impl AsRef<[u8]>) -> Loaded {
    load(&member::Actor::schema(), Some("Pay"), "stdin", file.as_ref(), by_id())
}

fn members(file: &str, args: FileArgs) -> Loaded {
    load(&member::Actor::schema(), None, "stdin", file.as_bytes(), args)
}

/// Returns the value that one cell gives a field, in a file with semicolons.
fn cell(field: &str, text: &str) -> Result<Value, String> {
    members(&format!("id;{field}\nann;{text}\n"), by_id()).map(|rows| rows[0].1[field].clone())
}

#[track_caller]
fn refused<T: std::fmt::Debug>(loaded: Result<T, String>, words: &str) {
    let why = loaded.unwrap_err();
    assert!(why.contains(words), "no `{words}` in: {why}");
}

const CLEAN: &str = "id,cents,rate\nann@example.com,1250,0.5\nzoë@example.com,-3,1234.25\n";

#[test]
fn a_clean_file_gives_a_message_for_each_row() {
    let key = |text: &str| member::Actor::schema().key_type().parse(text).unwrap().key.0.to_string();
    let expected = [
        (key("ann@example.com"), json!({"Pay": {"cents": 1250, "rate": 0.5}})),
        (key("zoë@example.com"), json!({"Pay": {"cents": -3, "rate": 1234.25}})),
    ];
    assert_eq!(payments(CLEAN).unwrap(), expected);
    assert_eq!(payments("id,cents,rate\n").unwrap().len(), 0);
    let closed = load(&member::Actor::schema(), Some("Close"), "stdin", b"id\nann\nann", by_id()).unwrap();
    assert_eq!(closed, [(key("ann"), json!("Close")), (key("ann"), json!("Close"))]);
}

#[test]
fn the_counters_of_a_listed_actor_may_be_whole_floats() {
    let with_count = |count: &str| members(&format!(r#"{{"id": "ann", "cents": 1, "_handled": {count}}}"#), by_id());
    assert_eq!(with_count("3.0").unwrap(), with_count("3").unwrap());
    refused(with_count("3.5"), "column `_handled`");
}

#[test]
fn files_as_people_save_them_give_the_same_rows() {
    let each_line = |change: fn(&str) -> String| CLEAN.lines().map(|line| change(line) + "\n").collect::<String>();
    let header = |names: &str| CLEAN.replace("id,cents,rate", names);
    let semicolons = CLEAN.replace(',', ";");
    let files = [
        ("a byte-order mark", format!("\u{feff}{CLEAN}")),
        ("CRLF", CLEAN.replace('\n', "\r\n")),
        ("CR", CLEAN.replace('\n', "\r")),
        ("mixed line ends", CLEAN.replacen('\n', "\r\n", 2)),
        ("no last line end", CLEAN.trim_end().into()),
        ("empty lines", format!("\n{}\n  \n", CLEAN.replace('\n', "\n\n"))),
        ("rows of delimiters", format!(",,\n{CLEAN},,\n,,\n")),
        ("semicolons", semicolons.clone()),
        ("tabs", CLEAN.replace(',', "\t")),
        ("bars", CLEAN.replace(',', "|")),
        ("a line for Excel", format!("sep=;\n{semicolons}")),
        ("decimal commas", semicolons.replace("0.5", "0,5").replace("1234.25", "1234,25")),
        ("thousands points", semicolons.replace("0.5", "0,5").replace("1234.25", "1.234,25").replace("1250", "1.250")),
        ("thousands commas", CLEAN.replace("1250", "\"1,250\"").replace("1234.25", "\"1,234.25\"")),
        ("thousands spaces", CLEAN.replace("1250", "1\u{a0}250").replace("1234.25", "1 234.25")),
        ("whole numbers with a point", CLEAN.replace("1250", "1250.0")),
        ("exponents", CLEAN.replace("1250", "1.25E+03").replace("0.5", "5e-1")),
        ("a typographic minus", CLEAN.replace("-3", "−3")),
        ("a trailing minus", CLEAN.replace("-3", "3-")),
        ("brackets", CLEAN.replace("-3", "(3)")),
        ("a title", format!("Payments, \"March\n\n{CLEAN}")),
        ("a title with a date", format!("As of January 31, 2026\n{CLEAN}")),
        ("details above", format!("# exported today\nid,17\nrate,daily\n\n{CLEAN}")),
        ("two header rows", format!("Who,Payment,\n{CLEAN}")),
        ("letter case", header("ID,Cents,RATE")),
        ("spaces in the header", header("id ,cents\u{a0}, rate ")),
        ("spaces after delimiters", CLEAN.replace(',', ", ")),
        ("spaces at line ends", CLEAN.replace('\n', " \n")),
        ("quotes", each_line(|line| format!("\"{}\"", line.replace(',', "\",\"")))),
        ("quotes and spaces", each_line(|line| format!("\"{}\" ", line.replace(',', "\", \"")))),
        ("quotes and CRLF", each_line(|line| format!("\"{}\"\r", line.replace(',', "\",\"")))),
        ("a trailing delimiter", CLEAN.replace('\n', ",\n")),
        ("a trailing delimiter in rows", CLEAN.replace("5\n", "5,\n")),
        ("an empty first column", each_line(|line| format!(",{line}"))),
        ("another column", each_line(|line| format!("{line},\"a, \"\"b\"\"\nc\""))),
        ("another order", each_line(|line| line.rsplit(',').collect::<Vec<_>>().join(","))),
        ("concatenated files", CLEAN.replace("\nzoë", "\n\u{feff}id,cents,rate\nzoë")),
    ];
    let clean = payments(CLEAN);
    for (how, file) in files {
        assert_eq!(payments(file), clean, "{how}");
    }
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        assert_eq!(payments(format!("\u{feff}{CLEAN}").encode_utf16().flat_map(order).collect::<Vec<u8>>()), clean);
    }
}

#[test]
fn json_in_its_usual_forms_gives_the_same_rows() {
    let ann = r#"{"id": "ann@example.com", "cents": 1250, "rate": 0.5}"#;
    let zoe = r#"{"id": "zo\u00eb@example.com", "cents": -3, "rate": 1234.25}"#;
    let reordered = r#"{"rate": "0.5", "checked": true, "Cents": "1250", "ID": "ann@example.com"}"#;
    for file in [
        format!("{ann}\n{zoe}\n"),
        format!("\u{feff}  {ann}\r\n \r\n{zoe}"),
        format!("{reordered}\n{zoe}"),
        format!("{}\n{zoe}", ann.replace(", ", ",\n  ")),
        format!("[\n{ann},\n{zoe}\n]\n"),
        format!(r#"{{"type": "member", "actors": [{ann}, {zoe}], "complete": true}}"#),
    ] {
        assert_eq!(payments(&file), payments(CLEAN), "{file}");
    }
    for (file, words) in [
        (format!("{ann}\n\n{}", &zoe[..20]), "line 3: invalid JSON"),
        (format!("[{ann},]"), "line 1: invalid JSON"),
        (format!("{ann}\n{}", zoe.replace("-3", "null")), "line 2, column `cents`: expected a whole number"),
        (format!("[{ann}, {}]", zoe.replace("\"cents\": -3,", "")), "item 2: there is no column `cents`"),
        (ann.replace("rate", "cents"), "`cents` is given twice"),
        (format!("{ann}\n7"), "line 2: expected an object"),
        (format!(r#"{{"actors": [{ann}], "complete": false}}"#), "is incomplete"),
    ] {
        refused(payments(file), words);
    }
    refused(load(&member::Actor::schema(), None, "A.JSONL", b"// today\n{}", by_id()), "line 1: invalid JSON");
}

#[test]
fn a_mistake_is_named_with_its_line_and_column() {
    for (from, to, words) in [
        ("-3", "#VALUE!", "line 3, column `cents`: `#VALUE!` is not a number"),
        ("-3", "3 EUR", "line 3, column `cents`: `3 EUR` is not a number"),
        ("-3", "３", "`３` is not a number"),
        ("-3", "2.5", "`2.5` is not a whole number"),
        ("-3", "", "line 3, column `cents`: the cell is empty"),
        ("-3", "9223372036854775808", "is not from -9223372036854775808 to"),
        ("-3", "1.23457E+11", "has lost digits"),
        ("0.5", "1e999", "is too large for f64"),
        ("0.5", "0,5", "line 2: the row has 4 cells, but the header names 3"),
        (",0.5", "", "line 2: the row has only 2"),
        ("ann@example.com", "", "line 2, column `id`: the key is empty"),
        ("ann@example.com", "4.91512E+12", "column `id`: `4.91512E+12` has lost digits"),
        ("ann@example.com", "an-address-that-is-much-too-long@example.com", "line 2, column `id`"),
        ("ann@", "\"ann@", "line 2: cell 1 has a quote that is not closed"),
        ("1250", "\"12\"50", "cell 2 has text after its closing quote"),
        ("1250", " \"1,250\"", "cell 2 has a space before its opening quote"),
        ("ann@", "ann\0@", "line 2 contains a NUL"),
        ("rate\n", "rate\nname,ct,%\n", "line 2, column `cents`: `ct` is not a number"),
        (".25\n", ".25\nTotal:,1247,0\n", "line 4: the last row looks like a total"),
        (".25\n", ".25\n```\n", "line 4: the row has only 1"),
        (
            "id,",
            "email,",
            "there is no column `id` for the keys: name one with --key. The columns are `email`, `cents`",
        ),
        ("cents", "amount", "there is no column `cents`: name one with --column cents=COLUMN"),
        ("cents", "cnets", "add --column 'cents=cnets'"),
        ("rate\n", "rate,cents\n", "columns 2 and 4 are both `cents`"),
    ] {
        refused(payments(CLEAN.replace(from, to)), words);
    }
    refused(payments("id,cents,rate\r\n\r\n\"a\r\nb\",1,1\r\nc,x,1\r\n"), "line 5, column `cents`");
    refused(payments(b"id,cents,rate\nzo\xeb,1,1\n"), "line 2 is not UTF-8");
    refused(payments(b"id,cents,rate\n\xef\xbf\xbd,1,1\nzo\xeb,1,1\n"), "line 3 is not UTF-8");
    refused(payments(b"\xff\xfea\0\n\0b"), "damaged or truncated in line 2");
    refused(payments(b"PK\x03\x04"), "save the sheet as CSV");
    refused(payments(b"PAR1"), "Parquet");
    refused(payments("\u{feff}\n"), "it is empty");
    refused(payments(format!("id,cents,rate\n{}", "a,x,1\n".repeat(25))), "and 15 more mistakes");
    refused(load(&member::Actor::schema(), Some("Pya"), "stdin", b"id", by_id()), "has no message `Pya`");
}

#[test]
fn a_number_with_two_readings_is_never_guessed() {
    for (field, text) in [("cents", "1.000"), ("cents", "1,000"), ("rate", "1.234"), ("rate", "1,234")] {
        refused(cell(field, text), "add --decimal point or --decimal comma");
    }
    refused(members("id,cents\nann,1.000\n", by_id()), "--decimal");
    refused(members("id,rate\nann,1.234\nbob,\"0,5\"\ncy,0.5\n", by_id()), "line 2, column `rate`");
    assert_eq!(members("id,rate\nann,1.234\n", by_id()).unwrap()[0].1["rate"], 1.234);
    let with =
        |mark, text: &str| members(&format!("id;rate\nann;{text}\n"), FileArgs { decimal: Some(mark), ..by_id() });
    assert_eq!(with(Mark::Point, "1,234").unwrap()[0].1["rate"], 1234.0);
    assert_eq!(with(Mark::Comma, "1,234").unwrap()[0].1["rate"], 1.234);
    refused(with(Mark::Comma, "12.5"), "is not a number with a decimal comma");
}

#[test]
fn each_kind_of_field_is_read_from_its_cell() {
    for (field, text, value) in [
        ("cents", "9007199254740993.0", json!(9_007_199_254_740_993_i64)),
        ("rate", "nan", json!("NaN")),
        ("rate", "-Infinity", json!("-inf")),
        ("active", "TRUE", json!(true)),
        ("active", "f", json!(false)),
        ("tier", "gold", json!("Gold")),
        ("credit", "", Value::Null),
        ("credit", "N/A", Value::Null),
        ("credit", "0", json!(0)),
        ("note", "", Value::Null),
        ("note", "\"\"", json!("")),
        ("note", "NA", json!("NA")),
        ("full_name", "\" O’Neil;\t\"\"A\"\"\n\"", json!(" O’Neil;\t\"A\"\n")),
        ("full_name", "'+4915", json!("'+4915")),
        ("full_name", "'tis", json!("'tis")),
        ("limits", r#""{""daily"":1,""weekly"":2}""#, json!({"daily": 1, "weekly": 2})),
    ] {
        assert_eq!(cell(field, text), Ok(value), "{field}: {text}");
    }
    refused(cell("active", "maybe"), "neither true nor false");
    refused(cell("tier", "Gold."), "did you mean `Gold`?");
    refused(cell("note", "much too long"), "up to 8 bytes");
    for (no_escape, name) in [(false, "+49"), (true, "'+49")] {
        let listed = members("_name,_handled,full_name\nann,1,'+49\n", FileArgs { no_escape, ..FileArgs::default() });
        assert_eq!(listed.unwrap()[0].1["full_name"], name);
    }
}

#[test]
fn a_state_takes_the_columns_that_there_are() {
    let args = FileArgs { renamed: vec![("cents".into(), "Balance".into())], ..by_id() };
    let rows = members("id,Full Name,balance,limits.weekly\n10001,Ann,5,7\n", args.clone()).unwrap();
    let (key, state) = &rows[0];
    assert_eq!((key.as_str(), &state["full_name"], &state["cents"]), ("10001", &json!("Ann"), &json!(5)));
    assert_eq!((&state["limits"], &state["tier"]), (&json!({"daily": 0, "weekly": 7}), &json!("Basic")));

    refused(members("id,rate\nann,1\n", args), "there is no column `Balance`, which --column names");
    refused(members("id,zip\nann,1\n", by_id()), "there is no column `cents`");
    refused(members("id,cents,activ\nann,1,true\n", by_id()), "--ignore 'activ'");
    assert!(members("id,cents,activ\nann,1,true\n", FileArgs { ignored: vec!["activ".into()], ..by_id() }).is_ok());
    refused(members("id,cents\nann,1\nbob,2\nann,3\n", by_id()), "line 4: line 2 is for the same actor");
    let uneven = "{\"id\": \"a\", \"cents\": 1, \"active\": true}\n{\"id\": \"b\", \"cents\": 1}";
    refused(members(uneven, by_id()), "line 2: only one of this object and the first has `active`");
}

#[test]
fn untyped_keys_are_read_as_tables_print_them() {
    let accounts = |file: &str, args| load(&account::Actor::schema(), Some("Read"), "stdin", file.as_bytes(), args);
    // 27494 is also the name `fk`.
    assert_eq!(accounts("_key,_name\n27494,fk\n", FileArgs::default()).unwrap()[0].0, "27494");
    assert_eq!(accounts("_name\n7\n", FileArgs::default()).unwrap()[0].0, "7");
    assert_eq!(accounts("id\n12.0\n", by_id()).unwrap()[0].0, "12");
    refused(accounts("id\nann@example.com\n", by_id()), "hash:");
}

/// Hashes a file of payments, for a comparison with `before`.
fn hashes(schema: &Schema, file: &str, before: &Fingerprint) -> Hashes {
    let input = Input::new("stdin", file.into()).unwrap();
    let target = Target::message(schema, "Pay", TypeNames::default()).unwrap();
    let loader = Loader::new(input, target, by_id(), &mut |_| ()).unwrap();
    Hashes::of(&loader, schema, file.lines().count() as u64 - 1, before).unwrap()
}

#[test]
fn a_file_may_change_only_after_its_loaded_part() {
    let hashes = |rows: u64, changed: u64, before: &Fingerprint| {
        let lines = (0..rows).map(|row| format!("ann,{},0\n", if row == changed { 0 } else { row + 1 }));
        hashes(&member::Actor::schema(), &format!("id,cents,rate\n{}", lines.collect::<String>()), before)
    };
    let none = Fingerprint::default();
    assert!(!hashes(1_001, u64::MAX, &none).continues(&none, 1), "the producer was not used for a file");
    // Each of the 251 parts has four rows.
    let stored = hashes(1_001, u64::MAX, &none).fingerprint().encode();
    let of_earlier_release = &stored[..8 + 251 * 8];
    for before in [&stored, of_earlier_release].map(|bytes| Fingerprint::decode(bytes).unwrap()) {
        for (rows, changed, reached, is_same) in [
            (1_001, u64::MAX, 1_001, true),
            (3_000, u64::MAX, 1_001, true),
            (3_000, 1_000, 1_001, false),
            (3_000, u64::MAX, 1_002, false),
            (1_001, 0, 0, true),
            (1_001, 0, 1, false),
            (1_001, 499, 500, false),
            (1_001, 500, 500, true),
            (500, u64::MAX, 500, true),
            (499, u64::MAX, 500, false),
        ] {
            let continues = hashes(rows, changed, &before).continues(&before, reached);
            assert_eq!(continues, is_same, "{rows} {changed} {reached}");
        }
    }
    let readable = (0..stored.len()).filter(|len| Fingerprint::decode(&stored[..*len]).is_some());
    assert!(readable.eq([of_earlier_release.len()]));
    assert!(hashes(256, 0, &none).fingerprint().encode().len() <= FINGERPRINT_BYTES_MAX);
}

#[ringhold::actor(name = "member", key = Text<64>)]
pub mod wider_member {
    pub struct State {}

    pub enum Message {
        Pay { note: Option<Text<8>>, rate: f64, cents: u32 },
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

#[test]
fn a_load_continues_after_the_layout_of_its_message_has_changed() {
    let before = hashes(&member::Actor::schema(), "id,cents,rate\nann,5,0.1\n", &Fingerprint::default()).fingerprint();
    for (rows, is_same) in [("ann,5,0.1,\nbob,1,1,new\n", true), ("ann,6,0.1,\n", false), ("ann,5,0.1,new\n", false)] {
        let now = hashes(&wider_member::Actor::schema(), &format!("id,cents,rate,note\n{rows}"), &before);
        assert_eq!(now.continues(&before, 1), is_same, "{rows}");
    }
}

#[test]
fn a_last_line_that_may_be_unfinished_is_held_back() {
    for (text, is_json, unfinished) in [
        ("id,cents\n1,10\n2,12", false, Some("2,12")),
        ("id,cents\r1,10\r2", false, Some("2")),
        ("id,cents\r\n1,10\r", false, None),
        ("id,cents\n1,10\n ", false, None),
        ("{\"id\": 1}\n{\"id\": 2", true, Some("{\"id\": 2")),
        ("{\"id\": 1}\n{\"id\": 2}", true, None),
        ("[\n{\"id\": 1}\n]", true, None),
    ] {
        let mut input = Input::new("stdin", text.into()).unwrap();
        input.hold_back_unfinished_line(is_json);
        assert_eq!(input.unfinished.as_deref(), unfinished, "{text}");
        assert_eq!(input.with_unfinished_line().text, text);
    }
}
