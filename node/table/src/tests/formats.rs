//! Packed rows, and their values as JSON and CSV.

use super::*;

fn csv(columns: &str, samples: &[Sample]) -> String {
    let (rows, mut out) = (rows(Some(columns), samples), Vec::new());
    rows.selection().write_csv_header(&mut out);
    rows.write_csv(&names(), &mut out);
    String::from_utf8(out).unwrap()
}

#[test]
fn whole_rows_come_back_as_they_were_and_as_json_shows_them() {
    let samples = samples();
    let (rows, mut lines) = (rows(None, &samples), Vec::new());
    let first =
        [&samples[0].key.0.to_le_bytes()[..], &[0], &7u64.to_le_bytes(), &2u32.to_le_bytes(), &samples[0].state];
    assert_eq!(rows.as_bytes()[..rows.selection().row_bytes()], first.concat());
    rows.write_json_lines(&names(), &mut lines);
    let lines: Vec<Value> = String::from_utf8(lines).unwrap().lines().map(|line| line.parse().unwrap()).collect();
    for (i, (sample, name)) in samples.iter().zip([Some("alice"), Some("bob"), None]).enumerate() {
        assert_eq!((rows.key(i), rows.row(i)), (sample.key, Some(sample.row())));
        let mut expected = json!({"_key": sample.key.0, "_name": name, "_handled": 7, "_faults": 2});
        let fields = json::from_bytes(&state(), &sample.state, &names()).unwrap();
        expected.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        assert_eq!(lines[i], expected);
        assert!(rows.values(i, &names()).iter().eq(expected.as_object().unwrap().values()));
    }
    assert!(Rows::new(rows.selection().clone(), rows.as_bytes()[1..].to_vec()).is_none());
}

#[test]
fn a_packed_row_has_only_what_its_columns_need() {
    let row_bytes = |columns| Selection::parse(Some(columns), &state()).unwrap().row_bytes();
    assert_eq!(["_name, _shard", "_faults, balance", "history[2], history, history[0]"].map(row_bytes), [9, 20, 20]);
    let columns = "history[2], _faults, status.Closed.reason, total, owner.key, owner.type, history, recent.len, \
                   status.Frozen, twice.Some, visits[\"JFK\"].daily";
    let rows = rows(Some(columns), &samples());
    let values = |i| Value::from(rows.values(i, &names()));
    assert_eq!(values(0), json!([3, 2, "fraud", 1000, "ING", "bank", [1, 2, 3], 3, null, null, 2]));
    assert_eq!(values(1), json!([0, 2, null, u64::MAX, 7, "account", [0, 0, 0], 1, {"until": 99}, 3, null]));
    assert_eq!(values(2), json!([0, 2, null, 0, null, null, [0, 0, 0], 0, null, null, null]));
    assert_eq!((rows.key(2), rows.row(2)), (Key(7), None));
    assert_eq!(rows.selection().names().last(), Some(&"visits['JFK'].daily"));
}

#[test]
fn csv_has_numbers_as_numbers_and_nested_values_as_json() {
    let expected = r#"_name,balance,rate,score,active,label,credit,tier,history,status,"visits['a,b']"
alice,-5,0.1,2.5,true,"it's, ""me""",4,Gold,"[1,2,3]","{""Closed"":{""reason"":""fraud"",""code"":-1}}",
bob,9223372036854775807,-inf,NaN,false,'=1+1,9,Basic,"[0,0,0]","{""Frozen"":{""until"":99}}",
7,0,0.0,0.0,false,"",,Basic,"[0,0,0]",Open,
"#;
    let columns = "_name,balance,rate,score,active,label,credit,tier,history,status,visits['a,b']";
    assert_eq!(csv(columns, &samples()), expected);
    assert_eq!(csv("limits.weekly", &samples()), "limits.weekly\n-3\n\"\"\n\"\"\n");
}

#[test]
fn text_that_a_spreadsheet_would_evaluate_stays_text() {
    let cells = [
        ("+1", "'+1"),
        ("-1", "'-1"),
        ("@SUM(A1)", "'@SUM(A1)"),
        ("  =A1", "'  =A1"),
        ("\n=A1", "\"'\n=A1\""),
        ("\tx", "\"'\tx\""),
        ("\rx", "\"'\rx\""),
        ("=A(\"b\")", "\"'=A(\"\"b\"\")\""),
        ("a;=A1", "\"a;=A1\""),
        ("a-1", "a-1"),
    ];
    for (text, cell) in cells {
        assert_eq!(csv("label", &[Sample::new("1", json!({"label": text}))]), format!("label\n{cell}\n"));
    }
    let named = Sample::new("=A1+B1", json!({"owner": {"type": "bank", "key": "@home"}}));
    assert_eq!(csv("_name,owner.key", &[named]), "_name,owner.key\n'=A1+B1,'@home\n");
}

#[test]
fn the_apostrophe_can_be_undone_or_left_out() {
    let (escaped, unchanged) = (crate::CsvText::Escaped, crate::CsvText::Unchanged);
    for (text, cell) in
        [("-bobby", "'-bobby"), ("'-bobby", "''-bobby"), ("''=1", "'''=1"), ("'tis", "'tis"), ("'", "'")]
    {
        let sample = [Sample::new("1", json!({"label": text}))];
        assert_eq!(csv("label", &sample), format!("label\n{cell}\n"));
        assert_eq!((escaped.read(cell), unchanged.read(cell)), (text, cell));
        let mut out = Vec::new();
        rows(Some("label"), &sample).write_csv_with(unchanged, &names(), &mut out);
        assert_eq!(String::from_utf8(out).unwrap(), format!("{text}\n"));
    }
    assert_eq!(csv("label", &[Sample::new("1", json!({"label": " a"}))]), "label\n\" a\"\n");
}
