//! The directories of backups and of actor exports.

use std::fs;
use std::path::Path;

use ringhold::Registry;
use ringhold::backup::{self, Contents, OfCluster, OfDevice, StateFile};
use ringhold::export::Export;
use ringhold::shipped::account;
use ringhold_actor::actor::Actor;
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::outbox::SHARDS;
use ringhold_actor::schema::{Schema, Type};
use ringhold_cluster::state::{self, Admission, Cluster, Command, Member, Quota, State, id_text, sample};
use ringhold_storage::backup::{AGREED, Sum, Writer, crc32};
use serde_json::{Value, json};

use super::fuzzer::{self, Mutator};

/// Replaces or removes one value somewhere in a JSON document.
fn mutate_json(mutator: &mut Mutator, value: &mut Value) {
    let mut children: Vec<&mut Value> = match value {
        Value::Array(items) => items.iter_mut().collect(),
        Value::Object(fields) => fields.values_mut().collect(),
        _ => Vec::new(),
    };
    if !children.is_empty() && mutator.below(12) > 0 {
        let at = mutator.below(children.len());
        return mutate_json(mutator, children.swap_remove(at));
    }
    *value = match value.take() {
        Value::Number(_) => mutator.edge().into(),
        Value::String(text) if mutator.below(2) == 0 => {
            let mut bytes = text.into_bytes();
            mutator.bytes(&mut bytes);
            String::from_utf8_lossy(&bytes).into()
        }
        // Replace the string with a schema type.
        Value::String(text) if mutator.below(2) == 0 => json!({"Array": [text, mutator.edge()]}),
        Value::String(_) => ["Bool", "U8", "F64", "ActorId"][mutator.below(4)].into(),
        Value::Array(items) if mutator.below(2) == 0 => [items.clone(), items].concat().into(),
        Value::Array(_) => json!([]),
        _ => Value::Null,
    };
}

/// Replaces the previous case's file with a new file. File systems flush an overwritten file, which is slow on a busy
/// disk.
fn replace(path: &Path, bytes: &[u8]) {
    if path.exists() {
        fs::remove_file(path).unwrap();
    }
    fs::write(path, bytes).unwrap();
}

fn admission(cluster: &Cluster, node: u8) -> Command {
    let types = [("account".into(), 1)].into();
    let versions = (state::VERSION_MIN, state::VERSION);
    let member = Member { versions, types, committed: ["account".into()].into(), ..sample::member(node) };
    Command::Admit(Admission { cluster: cluster.id, ..sample::admission(member, true) })
}

fn cluster(id: u8) -> Cluster {
    Cluster { id: [id; 16], name: "fuzz".into() }
}

/// Returns the agreed state of two nodes.
fn agreed(shards: usize) -> State {
    let mut state = State::default();
    let found = Command::Found { cluster: cluster(7), shards: shards as u32 };
    let tenant = Command::SetTenant { name: "acme".into(), quota: Quota { actors: Some(5), ..Quota::default() } };
    for command in [found, admission(&cluster(7), 1), admission(&cluster(7), 2), tenant] {
        state.apply(command).unwrap();
    }
    state
}

#[test]
fn the_agreed_state_in_a_backup_is_refused_or_founds_a_cluster() {
    let bytes = agreed(4).to_bytes().unwrap();
    fuzzer::run(20_000, |mutator| {
        let mut bytes = bytes.clone();
        mutator.bytes(&mut bytes);
        let Ok(restored) = State::from_bytes(&bytes) else { return false };
        let mut state = State::default();
        state.apply(restored.for_new_cluster(cluster(8)).into()).unwrap();
        let is_admitted = state.apply(admission(&cluster(8), 1)).is_ok();
        assert!(state.shard_counts().keys().eq(state.devices.keys()), "a shard belongs to an unknown device");
        state.tenants().iter().for_each(|tenant| _ = state.tenant_number(&tenant.name));
        is_admitted
    });
}

fn write_backup_file(path: &Path, owner: u32, frames: &[&[u8]]) -> (u64, String) {
    let mut writer = Writer::begin(Vec::new(), owner).unwrap();
    frames.iter().for_each(|frame| writer.put(frame).unwrap());
    let (file, Sum { bytes, crc32 }) = writer.end().unwrap();
    fs::write(path, file).unwrap();
    (bytes, format!("{crc32:08x}"))
}

/// The contents of the device files are fuzzed in the tests of `ringhold-storage`.
#[test]
fn the_manifest_of_a_backup_is_refused_or_verified() {
    let directory = tempfile::tempdir().unwrap();
    let (at, state) = (directory.path(), agreed(SHARDS));
    let device = |number: u16| {
        let file = format!("device-{number}.ckpt");
        let (bytes, crc32) = write_backup_file(&at.join(&file), number.into(), &[]);
        let (name, kind, node) = ("cpu0".into(), "cpu".into(), u32::from(number) + 1);
        OfDevice { number, name, kind, node, epoch: None, cut_at_us: None, shards: vec![[0, 1]], file, bytes, crc32 }
    };
    let (bytes, sum) = write_backup_file(&at.join("cluster.state"), AGREED, &[&state.to_bytes().unwrap()]);
    let contents = json!(Contents {
        format: backup::FORMAT,
        cluster: OfCluster { name: "fuzz".into(), id: id_text(&cluster(7).id) },
        release: "0.1.0".into(),
        at: String::new(),
        at_us: 1,
        hlc: 1,
        held_us: 1,
        state: StateFile { file: "cluster.state".into(), bytes, crc32: sum },
        types: Vec::new(),
        devices: vec![device(0), device(1)],
    });
    fuzzer::run(1_000, |mutator| {
        let mut contents = contents.clone();
        (0..=mutator.below(3)).for_each(|_| mutate_json(mutator, &mut contents));
        let text = format!("{contents:#}");
        let mut text = text.strip_suffix("\n}").unwrap_or(&text).as_bytes().to_vec();
        if mutator.below(8) == 0 {
            mutator.bytes(&mut text);
        }
        text.extend(format!(",\n  \"crc32\": \"{:08x}\"\n}}\n", crc32(&text)).bytes());
        replace(&at.join("backup.json"), &text);
        backup::verify(at, &Registry::new(), &mut |_, _| ()).is_ok()
    });
}

#[test]
fn an_actor_export_is_refused_or_has_valid_states() {
    // The state contains an enum, an array and a bool, so not every byte pattern is valid.
    let mut schema = account::Actor::schema();
    let flags = || Type::Array(Box::new(Type::Bool), 8);
    schema.state = Type::structure(
        "State",
        24,
        8,
        &[("last", 0, || account::Actor::schema().reply, None), ("flags", 16, flags, None)],
    );
    let row_bytes = 20 + schema.state.size();
    let manifest = json!({
        "format": 1, "cluster": {"name": "fuzz", "id": ""}, "release": "0.1.0", "tenant": "default", "filter": null, "at": "", "at_us": 1,
        "types": [{"name": "account", "actors": 3, "file": "1-account.rows", "crc32": "", "layout_hash": "", "schema": schema}],
    });
    let directory = tempfile::tempdir().unwrap();
    fuzzer::run(1_500, |mutator| {
        let (mut manifest, mut rows) = (manifest.clone(), vec![0; 3 * row_bytes]);
        let exported = &mut manifest["types"][0];
        match mutator.below(4) {
            0 => mutator.bytes(&mut rows),
            1 => mutate_json(mutator, &mut exported["schema"]["state"]),
            2 => mutate_json(mutator, &mut exported["schema"]),
            _ => {}
        }
        exported["crc32"] = format!("{:08x}", crc32(&rows)).into();
        if let Ok(schema) = serde_json::from_value::<Schema>(exported["schema"].clone()) {
            exported["layout_hash"] = format!("{:016x}", schema.layout_hash()).into();
        }
        if mutator.below(3) == 0 {
            mutate_json(mutator, &mut manifest);
        }
        let mut text = manifest.to_string().into_bytes();
        if mutator.below(8) == 0 {
            mutator.bytes(&mut text);
        }
        replace(&directory.path().join("export.json"), &text);
        replace(&directory.path().join("1-account.rows"), &rows);

        let verified = Export::open(directory.path()).and_then(|export| export.verify(None, &mut |_, _| ()));
        let Ok(files) = verified else { return false };
        for state in files.iter().map(|file| &file.schema.state) {
            for row in rows.chunks(20 + state.size()) {
                json::from_bytes(state, &row[20..], &TypeNames::of(&[])).expect("a verified state is valid");
            }
        }
        true
    });
}
