//! A column's format follows from all of its cells, or from an option.

use super::*;

/// Returns one field of each row.
fn column(field: &str, file: &str, options: &str) -> Result<Value, String> {
    Ok(members(file, with(options))?.into_iter().map(|(_, state)| state[field].clone()).collect())
}

fn rows(count: usize, rest: &str) -> String {
    (0..count).map(|row| format!("p{row}{rest}\n")).collect()
}

fn keys(cells: &str, options: &str) -> Result<Vec<u64>, String> {
    let rows =
        load(&account::Actor::schema(), Some("Read"), "stdin", format!("id\n{cells}").as_bytes(), with(options))?;
    Ok(rows.iter().map(|(key, _)| key.parse().unwrap()).collect())
}

#[test]
fn a_stray_cell_never_chooses_the_decimal_separator() {
    for (file, stray) in [
        (format!("id,rate\n{}x,\"1,5\"", rows(500, ",1.234")), "`1,5` in line 502"),
        (format!("id,rate\n{}x,\"1.234,5\"", rows(500, ",1.234")), "`1.234,5` in line 502"),
        (format!("id;rate\n{}x;1,5", rows(500, ";1,234")), "`1,5` in line 502"),
        (format!("id;rate\n{}x;1.5", rows(500, ";1.234")), "`1.5` in line 502"),
        (format!("id,cents,rate\n{}x,1,\"1,5\"", rows(500, ",5.000,1")), "`1,5` in line 502"),
        ("id,rate\na,1.234\nb,\"1,5\"".into(), "`1,5` in line 3"),
        ("id;cents;rate\na;1.000;2\nb;25.000;1.5".into(), "`1.5` in line 3"),
        ("id,rate\na,0.5\nb,\"1,5\"".into(), "`1,5` in line 3"),
        ("\n{\"id\":\"a\",\"rate\":\"1.234\"}\n{\"rate\":\"1,5\",\"id\":\"b\"}".into(), "`1,5` in line 3"),
    ] {
        for words in ["line 2, column", stray, "--decimal"] {
            refused(members(&file, by_id()), words);
        }
    }
    let json = r#"{"id":"a","rate":"1.000"} {"id":"b","rate":"2.345,60"} {"id":"c","rate":1.234}"#;
    assert_eq!(column("rate", json, ""), Ok(json!([1000.0, 2345.6, 1.234])));
    assert_eq!(column("rate", "id;rate\na;1,234\nb;2,345\nc;1,5", ""), Ok(json!([1.234, 2.345, 1.5])));
    assert_eq!(column("rate", "id;rate;cents\na;1.234;1,0\nb;1.5;2,0", ""), Ok(json!([1.234, 1.5])));
}

#[test]
fn a_column_of_numbers_has_numeric_keys() {
    let hundred: String = (1..=100).map(|id| format!("{id}\n")).collect();
    assert_eq!(keys(&hundred, ""), Ok((1..=100).collect()));
    assert_eq!(keys("65.0\n1e+05\n\"1,234\"\n12 345\nnumber:66", ""), Ok(vec![65, 100_000, 1_234, 12_345, 66]));
    assert_eq!(keys("1.234\n007", "--decimal comma --key-format number"), Ok(vec![1_234, 7]));
    let name = |text| Key::name(text).unwrap().0;
    assert_eq!(keys("7\nalice\n1E3", ""), Ok(vec![7, name("alice"), name("1E3")]));
    assert_eq!(keys("65\n007", "--key-format text"), Ok(vec![name("65"), name("007")]));
    assert_eq!(keys("ann@example.com", "--key-format hash"), Ok(vec![Key::hashed("ann@example.com").0]));
    for (cells, words) in [
        ("65\nalice", "line 3, column `id`: `alice` is not a numeric key like `65` in line 2: add --key-format"),
        ("\"1,234\"\nalice", "like `1,234` in line 2"),
        ("1\n1.5", "`1.5` is not a numeric key"),
        ("1\nNA", "`NA` is not a numeric key"),
        ("1\n\\N", "means null"),
        ("1.234", "--decimal"),
        ("007", "--key-format"),
        ("9007199254740992.0", "may have lost digits"),
        ("4.91512E+12", "has lost digits"),
    ] {
        refused(keys(cells, ""), words);
    }
    refused(members("id,cents\n10001.0,1", by_id()), "--key-format");
    for file in ["id,cents\n10001.0,1", r#"{"id": 10001, "cents": 1}"#] {
        assert_eq!(members(file, with("--key-format number")).unwrap()[0].0, "10001");
    }
}

#[test]
fn the_advised_key_format_keeps_the_actors_of_numbers() {
    let name = |text| Key::name(text).unwrap().0;
    for other in ["7E12", "1.5", "alice"] {
        let cells = format!("1001\n65\n0\n{other}");
        refused(keys(&cells, ""), "add --key-format mixed");
        assert_eq!(keys(&cells, "--key-format mixed"), Ok(vec![1_001, 65, 0, name(other)]));
    }
    for (cells, words) in [
        ("12.0", "`name:12.0`"),
        ("1e+05", "`name:1e+05`"),
        ("007", "begins with a zero"),
        ("4.91512E+12", "has lost digits"),
    ] {
        refused(keys(cells, "--key-format mixed"), words);
    }
    refused(keys("1001\n007", ""), "sends the other rows to other actors");
    refused(members("id,cents\n1,1", with("--key-format mixed")), "declares its keys");
}

#[test]
fn null_is_never_stored_as_text() {
    assert_eq!(column("note", "id,note\na,\\N\nb,\"\\N\"", ""), Ok(json!([null, "\\N"])));
    assert_eq!(members("_name,note\n\\N,\\N", FileArgs::default()).unwrap()[0].1["note"], "\\N");
    refused(cell("full_name", "\\N"), "means null");
    let both = "id,note,credit\na,NA,1\nb,x,NA";
    refused(
        column("note", both, ""),
        "line 2, column `note`: `NA` may be text, or null like `NA` in line 3: add --null",
    );
    assert_eq!(column("note", both, "--null NA"), Ok(json!([null, "x"])));
    assert_eq!(column("note", both, "--null="), Ok(json!(["NA", "x"])));
    for file in ["id,credit\na,-999", r#"{"id": "a", "credit": -999}"#, r#"{"id": "a", "credit": NaN}"#] {
        assert_eq!(column("credit", file, "--null -999"), Ok(json!([null])));
    }
}

#[test]
fn the_text_format_of_postgresql_has_escapes_and_no_quotes() {
    let file = "a\t\\N\nb\t\nc\t\"x\\t\\\\N \nd\t\\\\N\n";
    assert_eq!(column("note", file, "--header id,note"), Ok(json!([null, "", "\"x\t\\N ", "\\N"])));
    refused(column("note", "id\tnote\na\t\\N\nb\t\"x\"", ""), "line 3: the quotes here may be text");
    refused(column("rate", "a;1,5", "--header id,rate"), "add --delimiter");
    assert_eq!(column("rate", "a;1,5", "--header id,rate --delimiter ;"), Ok(json!([1.5])));
    let path = "id\tnote\na\tC:\\temp\n";
    refused(column("note", path, ""), "add --format postgres or --format csv");
    assert_eq!(column("note", path, "--format csv"), Ok(json!(["C:\\temp"])));
    assert_eq!(column("note", path, "--format postgres"), Ok(json!(["C:\temp"])));
    assert_eq!(column("note", "id\tnote\na\tC:\\data\n", ""), Ok(json!(["C:\\data"])));
    refused(column("note", "1\t5\n", ""), "add --header");
}

#[test]
fn the_csv_of_r_loads() {
    let file = r#""","id","cents","active","note","seen","idle"
"1","a",1e+05,TRUE,"NA",2026-01-31 09:30:00,1.5
"2","b",1.2e+11,FALSE,NA,NA,90
"#;
    for (field, values) in [
        ("cents", json!([100_000, 120_000_000_000_i64])),
        ("active", json!([true, false])),
        ("note", json!(["NA", null])),
        ("seen", json!(["2026-01-31T09:30:00.000000Z", null])),
        ("idle", json!(["90s", "5400s"])),
    ] {
        assert_eq!(column(field, file, "--time-zone UTC --time-unit m"), Ok(values));
    }
}

#[test]
fn intervals_and_times_are_read_as_programs_write_them() {
    for (text, value) in [
        ("00:00:01.5", "1.5s"),
        ("-00:00:01.5", "-1.5s"),
        ("100:00:00", "360000s"),
        ("3 days", "259200s"),
        ("1 day -02:00:00", "79200s"),
        ("-1 days +23:59:58.500000", "-1.5s"),
        ("-1 day, 23:59:58", "-2s"),
        ("P-1DT23H59M58.5S", "-1.5s"),
    ] {
        assert_eq!(cell("idle", text), Ok(json!(value)), "{text}");
    }
    for (text, words) in [
        ("1 mon 2 days", "no fixed length"),
        ("01:30", "with a unit"),
        ("0:61:00", "with a unit"),
        ("90", "--time-unit"),
    ] {
        refused(cell("idle", text), words);
    }
    refused(cell("seen", "2026-01-31 09:30:00"), "--time-zone");
    let times = "id,seen\na,2026-01-31 09:30\nb,2026-01-31\nc,2026-01-31T09:30Z\nd,1769851800250";
    let expected =
        ["14:30:00.00", "05:00:00.00", "09:30:00.00", "09:30:00.25"].map(|time| format!("2026-01-31T{time}0000Z"));
    assert_eq!(column("seen", times, "--time-zone -05:00 --time-unit ms"), Ok(json!(expected)));

    let berlin = FileArgs { time_zone: jiff::tz::TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").ok(), ..by_id() };
    let in_berlin = |time: &str| members(&format!("id,seen\na,{time}"), berlin.clone());
    assert_eq!(in_berlin("2026-07-01 12:00").unwrap()[0].1["seen"], "2026-07-01T10:00:00.000000Z");
    refused(in_berlin("2026-03-29 02:30"), "skipped this time");
    refused(in_berlin("2026-10-25 02:30"), "showed it twice");
}

#[test]
fn a_line_that_looks_like_data_is_never_skipped() {
    for (file, words) in [
        (
            format!("id,cents\n{}id,cents,rate\nx,1,1", rows(90, ",5")),
            "line 2: this looks like data, but the header is in line 92",
        ),
        (format!("id,cents\n{}id,cents,rate\nx,1,1", rows(200, ",5")), "line 202: this is a header with other columns"),
        ("id;note\na;x\n\nid,note,cents\nb,y,1".into(), "line 2: this looks like data"),
        ("a,5\n\nid,cents\nb,1".into(), "line 1: this looks like data"),
        ("a,5\nid,cents,rate\nb,1,1".into(), "add --skip-lines 1"),
        ("1,500\n\nid,cents,note\n3,900,x".into(), "line 1: this looks like data"),
        ("a,x\nb,y\nid,note\n7,z".into(), "line 1: this looks like data"),
        ("id,note\n1,x\nid,city\n2,y".into(), "line 3: this is a header with other columns"),
        ("a,x\nid,note\nb,y".into(), "line 1: this looks like data"),
        ("id,note\na,x\nnote,id\ny,b".into(), "line 3: this is a header with other columns"),
        ("id,note\na,x\nid,note".into(), "line 3: this line equals the header"),
    ] {
        refused(members(&file, by_id()), words);
    }
    assert_eq!(column("cents", "a,5\r\nid,cents\r\nb,1", "--skip-lines 1"), Ok(json!([1])));
    assert_eq!(column("note", "id,note\na,x\nid,note", "--header id,note --skip-lines 1"), Ok(json!(["x", "note"])));
    assert_eq!(column("cents", r#"{"actors": [], "complete": true, "id": "a", "cents": 1}"#, ""), Ok(json!([1])));
}

#[test]
fn a_nested_field_can_have_any_column() {
    let limits = column("limits", "id,cap,limits.weekly\na,1,2", "--column limits.daily=cap");
    assert_eq!(limits, Ok(json!([{"daily": 1, "weekly": 2}])));
}

#[test]
fn oversized_input_gets_a_short_error() {
    let (line, cell) = ("é".repeat(LINE_BYTES_MAX), "7".repeat(CELL_BYTES_MAX + 1));
    for (file, words) in [
        (format!("id,cents\na,{line}"), "line 2: the row exceeds the limit of 2,097,152 bytes"),
        (format!("id,cents\n{}a,\"\n{line}", rows(200, ",1")), "line 202: the row exceeds"),
        (format!("id,cents\n{}", ",".repeat(20_000)), "16,384 cells"),
        (format!("id,cents\na,{cell}"), "column `cents`: the cell exceeds the limit of 65,536 bytes"),
        (format!("[{{\"id\": \"{line}\"}}]"), "item 1: the row exceeds"),
        (format!("{{\"cents\": 1, \"id\": \"{cell}\"}}"), "column `id`: the cell exceeds"),
    ] {
        refused(members(&file, by_id()), words);
    }
    assert_eq!(column("cents", &format!("id,cents,unread\na,1,{cell}"), ""), Ok(json!([1])));
    for start in ["", "0", "x", "name:", "number:", "group:"] {
        assert!(keys(&format!("{start}{}", &cell[..60_000]), "").unwrap_err().len() < 500, "{start}");
    }
}
