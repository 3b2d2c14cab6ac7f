use ringhold_cluster::placement::{self, Place};
use ringhold_cluster::state::ranges;
use ringhold_wire::wire::admin::{Migrated, Node, Setting};

use super::*;
use crate::client::admin::MoveError;
use crate::client::admin::report::SILENT_MS;
use crate::client::{Code, Error, Failed};

#[test]
fn it_is_asked_before_copies_are_deleted_and_not_otherwise() {
    let device = |replicas: &[NodeNumber]| Device { replicas: replicas.to_vec(), ..Device::default() };
    let factor = Setting { name: "replication_factor".into(), value: "3".into(), ..Setting::default() };
    let devices = vec![device(&[2]), device(&[1, 3]), device(&[]), device(&[1, 2, 3])];
    let status = Status { devices, settings: vec![factor], ..Status::default() };
    let asked = |factor: &str| deleted_replicas(&status, &[("voters_max", "3"), ("replication_factor", factor)]);
    let said = asked("1").unwrap();
    assert!(said.contains("of 3 devices would be deleted") && said.contains("no other node keeps one"), "{said}");
    let said = asked("2").unwrap();
    assert!(said.contains("of 2 devices would be deleted") && said.contains("one on another node"), "{said}");
    assert_eq!(asked("3"), None);
    assert_eq!(deleted_replicas(&status, &[("voters_max", "1")]), None);
    let alone = Status { devices: vec![device(&[])], ..status };
    assert_eq!(deleted_replicas(&alone, &[("replication_factor", "1")]), None, "there are none");
}

/// Returns three nodes with one device each. Nodes 2 and 3 are silent, and have replicas of each other's device.
pub(super) fn with_silent_nodes() -> Status {
    let node = |number, heard_ms| Node { number, name: format!("n{number}"), heard_ms, shards: 8, ..Node::default() };
    let device = |number, in_sync: &[NodeNumber]| Device {
        number,
        node: in_sync[0],
        shards: 8,
        in_sync: in_sync.to_vec(),
        ..Device::default()
    };
    let nodes = vec![node(1, Some(0)), node(2, Some(SILENT_MS)), node(3, None)];
    let devices = vec![device(0, &[1]), device(1, &[2, 3]), device(2, &[3, 2])];
    Status { devices, nodes, ..Status::default() }
}

#[test]
fn shards_are_away_whose_node_is_silent() {
    let status = with_silent_nodes();
    assert_eq!(status_json(&status)["away"], 16);
    assert!(status_text(&status, &[]).contains("16 shards of silent nodes, which start nowhere else until a quorum"));
    let agreed = Status { agreed: true, ..status.clone() };
    assert!(status_text(&agreed, &[]).contains("16 shards of silent nodes, without a complete copy on another node"));
}

#[test]
fn what_had_moved_before_a_move_failed_is_told() {
    let (why, near) = (placement::Why::Even { has: 8, share: 4 }, placement::Near::Node);
    let to_do = placement::Move { shards: ranges(0..4), from: 0, to: 1, why, near };
    let done = Migrated { shards: 12, ..Migrated::default() };
    let cause = Error::Failed(Failed::new(Code::Unavailable, "device `cpu1` does not run now"));
    let failure = Failure::from(MoveError { cause, failed: Box::new(to_do), migrated: vec![done] });
    assert_eq!(failure.details, Some(json!({"migrated": [done]})));
    let lines: Vec<&str> = failure.message.lines().collect();
    assert_eq!(lines[0], "device `cpu1` does not run now");
    assert!(lines[1].starts_with("while moving 4 shards (0-3) from device 0 to device 1"), "{lines:?}");
    assert!(lines[2..].join(" ").starts_with("before that: 12 shards moved"), "{lines:?}");
}

#[test]
fn where_devices_are_is_shown_where_it_is_known_of_any() {
    let place = Place { numa_node: Some(1), pci: Some("0000:3b:00.0".into()), ..Place::default() };
    let device = |number, place| Device { number, kind: "cuda".into(), place, ..Device::default() };
    let status = |devices| Status { devices, ..Status::default() };
    let known = status(vec![device(0, Place::default()), device(1, place)]);
    let text = devices_text(&known);
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0], ["DEVICE", "NAME", "NODE", "KIND", "WORKERS", "MEMORY", "PLACE", "SHARDS", "REPLICAS"]);
    assert_eq!(lines[1], ["0", "0", "cuda", "0", "0"]);
    assert_eq!(lines[2], ["1", "0", "cuda", "0", "0000:3b:00.0,", "NUMA", "1", "0"]);
    let json = &devices_json(&known)["devices"][1]["place"];
    let all = json!({"numa_node": 1, "pci": "0000:3b:00.0", "pcie_switch": null, "nvlinks": []});
    assert_eq!(*json, all);
    let text = devices_text(&status(vec![device(0, Place::default())]));
    assert!(!text.contains("PLACE"), "{text}");
}
