//! Cells for decimals, dates, sets and fields with defaults.

use super::*;

#[ringhold::actor]
pub mod invoice {
    pub struct State {
        pub total: Decimal,
        pub tip: Option<Decimal>,
        pub due: Date,
        pub created: Timestamp,
        pub seats: Set<u8, 3>,
        #[default(30)]
        pub days: u16,
        #[default("EUR")]
        pub currency: Text<3>,
    }

    pub enum Message {
        Close,
    }

    pub fn handle(_state: &mut State, _message: Message, _ctx: &mut Context) {}
}

/// Returns the values of one field.
fn column(field: &str, file: &str, options: &str) -> Result<Value, String> {
    let rows = load(&invoice::Actor::schema(), None, "stdin", file.as_bytes(), with(options))?;
    Ok(rows.iter().map(|(_, state)| state[field].clone()).collect())
}

#[test]
fn a_decimal_is_read_like_any_number_and_keeps_its_digits() {
    let totals = |file, options| column("total", file, options);
    assert_eq!(totals("id;total\n1;1.250\n2;12,50\n", "--decimal comma"), Ok(json!(["1250", "12.50"])));
    assert_eq!(totals("id,total\n1,\"1,200.00\"\n2,(0.10)\n3,1.250\n", ""), Ok(json!(["1200.00", "-0.10", "1.250"])));
    let long = r#"{"id": 1, "total": 0.1000000000000000000000000001}"#;
    assert_eq!(totals(long, ""), Ok(json!(["0.1000000000000000000000000001"])));
    assert_eq!(column("tip", "id,tip\n1,\n2,NULL\n3,5\n", ""), Ok(json!([null, null, "5"])));
    refused(totals("id;total\n1;1.250\n", ""), "--decimal");
    refused(totals("id,total\n1,1.23457E+14\n", ""), "has lost digits");
    refused(totals("id,total\n1,0.10000000000000000000000000001\n", ""), "at most 28 digits");
    refused(totals("id,total\n1,$5\n", ""), "is not a number");
    refused(totals("id,total\n1,\n", ""), "the cell is empty");
}

#[test]
fn a_date_is_the_day_in_the_file_in_every_zone() {
    let file = "id,due,created\n1,2026-01-31,2026-01-13 09:30:00\n2,2026-02-01 00:00:00,2026-01-13\n";
    for zone in ["UTC", "+01:00", "-05:00"] {
        assert_eq!(column("due", file, &format!("--time-zone={zone}")), Ok(json!(["2026-01-31", "2026-02-01"])));
    }
    refused(column("due", "id,due\n1,2026-01-31 09:30\n", "--time-zone UTC"), "no time of day");
    assert_eq!(column("due", r#"{"id": 1, "due": 1769817600000}"#, "--time-unit ms"), Ok(json!(["2026-01-31"])));
    refused(column("due", "id,due\n1,46053\n", "--time-unit s"), "no time of day");
    for ambiguous in ["01/02/2026", "46053"] {
        refused(column("due", &format!("id,due\n1,{ambiguous}\n"), "--time-unit d"), "write a date like");
    }
}

#[test]
fn a_set_with_an_item_twice_is_refused() {
    assert_eq!(column("seats", "id;seats\n1;[3, 1]\n2;{4,5}\n", ""), Ok(json!([[3, 1], [4, 5]])));
    refused(column("seats", "id;seats\n1;[3, 1, 3]\n", ""), "each item of a set once");
}

#[test]
fn a_field_without_a_column_or_with_a_blank_cell_gets_its_default() {
    assert_eq!(column("days", "id,total\n1,5\n", ""), Ok(json!([30])));
    assert_eq!(column("days", "id,days\n1,0\n2,\n3,256\n", ""), Ok(json!([0, 30, 256])));
    assert_eq!(
        column("days", r#"[{"id": 1, "days": null}, {"id": 2, "tip": 1}, {"id": 3, "days": 0}]"#, ""),
        Ok(json!([30, 30, 0]))
    );
    assert_eq!(column("currency", "id,currency\n1,A\n2,\n", ""), Ok(json!(["A", ""])));
    refused(column("days", "id,dayz\n1,5\n", ""), "but there is `dayz`");
}
