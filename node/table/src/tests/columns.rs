//! Columns, read through their accessors.

use super::*;
use crate::{Column, DataType};

/// Returns one value of a column as JSON, with a struct as an object and a list as an array.
pub fn value(column: &Column, i: usize) -> Value {
    match column.data_type() {
        _ if column.is_null(i) => Value::Null,
        DataType::Bool => json!(column.bool(i)),
        DataType::U8 => json!(column.values::<u8>().unwrap()[i]),
        DataType::U16 => json!(column.values::<u16>().unwrap()[i]),
        DataType::U32 => json!(column.values::<u32>().unwrap()[i]),
        DataType::U64 => json!(column.values::<u64>().unwrap()[i]),
        DataType::I8 => json!(column.values::<i8>().unwrap()[i]),
        DataType::I16 => json!(column.values::<i16>().unwrap()[i]),
        DataType::I32 => json!(column.values::<i32>().unwrap()[i]),
        DataType::I64 => json!(column.values::<i64>().unwrap()[i]),
        DataType::F32 => json!(column.values::<f32>().unwrap()[i]),
        DataType::F64 => json!(column.values::<f64>().unwrap()[i]),
        DataType::Decimal | DataType::ScaledDecimal(_) => json!(column.decimal(i).unwrap().to_string()),
        DataType::Text => json!(column.text(i)),
        DataType::List | DataType::FixedSizeList(_) => {
            column.items(i).unwrap().map(|item| value(&column.children()[0], item)).collect()
        }
        DataType::Struct => column.children().iter().map(|child| (child.name(), value(child, i))).collect(),
    }
}

#[test]
fn every_type_has_its_column() {
    let columns = rows(None, &samples()).columns();
    let all = |name: &str| (0..3).map(|i| value(columns.get(name).unwrap(), i)).collect::<Value>();
    assert_eq!(columns.get("balance").unwrap().values::<i64>(), Some(&[-5, i64::MAX, 0][..]));
    assert_eq!(columns.get("balance").unwrap().values::<u64>(), None);
    assert_eq!(columns.get("rate").unwrap().values::<f32>(), Some(&[0.1, f32::NEG_INFINITY, 0.0][..]));
    assert_eq!(all("_name"), json!(["alice", "bob", null]));
    assert_eq!(all("active"), json!([true, false, false]));
    assert_eq!(all("label"), json!(["it's, \"me\"", "=1+1", ""]));
    assert_eq!(all("credit"), json!([4, 9, null]));
    assert_eq!(all("twice"), json!([{"Some": null}, {"Some": 3}, null]));
    assert_eq!(all("tier"), json!(["Gold", "Basic", "Basic"]));
    assert_eq!(all("history"), json!([[1, 2, 3], [0, 0, 0], [0, 0, 0]]));
    assert_eq!(all("recent"), json!([[8, null, 9], [1], []]));
    assert_eq!(all("visits"), json!([[{"key": "JFK", "value": {"daily": 2, "weekly": null}}], [], []]));
    assert_eq!(all("pair")[0], json!({"0": 4, "1": {"0": -5, "1": 6}}));
    assert_eq!(all("status")[0], json!({"kind": "Closed", "Frozen": null, "Closed": {"reason": "fraud", "code": -1}}));
    assert_eq!(all("status")[2], json!({"kind": "Open", "Frozen": null, "Closed": null}));
    assert_eq!(all("outcome")[1], json!({"kind": "Ok", "Ok": 12, "Err": null}));
    let bank = ringhold_actor::id::TypeId::of("bank").0;
    assert_eq!(all("owner")[0], json!({"type": bank, "key": Key::name("ING").unwrap().0, "name": "ING"}));
    assert_eq!(all("reminder"), json!([null, null, null]));
}

#[test]
fn a_value_does_not_depend_on_the_rows_around_it() {
    let mut dice = Dice::new(5);
    // The first nulls of most columns come after a whole block without any.
    let [alice, ..] = samples();
    let mut many: Vec<Sample> = (0..1100).map(|_| Sample { key: alice.key, state: alice.state.clone() }).collect();
    many.extend((0..1100).map(|_| dice.garbage()));
    let selected = Some("_name, _shard, *, recent[1], visits.len, status.Closed, owner.type");
    let together = rows(selected, &many).columns();
    assert_eq!(together.len(), many.len());
    for i in (0..many.len()).step_by(7) {
        for (column, alone) in together.iter().zip(rows(selected, &many[i..=i]).columns().iter()) {
            assert_eq!(value(column, i), value(alone, 0), "{} of row {i}", column.name());
        }
    }
    for column in together.iter() {
        assert_eq!(column.null_count(), (0..many.len()).filter(|i| column.is_null(*i)).count());
    }
}
