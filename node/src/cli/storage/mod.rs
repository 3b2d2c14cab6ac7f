//! `storage`: the checkpoints in the data directory of a stopped node.

mod damage;
mod verify;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, BufWriter, Write, stderr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ringhold_actor::id::{ActorId, Form, TypeId};
use ringhold_actor::json::{self, TypeNames};
use ringhold_actor::registry::Registry;
use ringhold_actor::schema::packed::Packing;
use ringhold_kernels::checkpoint::Record;
use ringhold_storage::archive;
use ringhold_storage::blocks::{self, ReadOnly, Sled};
use ringhold_storage::checkpoints::{self, About, Checkpoints, Found, Looked, Manifest};
use ringhold_storage::folder::{DataFolder, VERSION_FILE};
use ringhold_storage::raft_log::RaftLog;
use ringhold_wire::network::{Network, RealNetwork};
use serde_json::{Value, json};

use super::output::{Output, Table, bytes, counted, number};
use super::types::last_program;
use super::{ActorArgs, Globals, StorageCommand, config, left_out, location};
use crate::client::admin::backup::{self, StagedDirectory};
use crate::client::dynamic::check_owner;
use crate::config::{Config, Format, Location, Log};
use crate::exit::{self, Failure};
use crate::progress::{Progress, Unit};
use crate::s3::Layout;
use crate::source::BuiltIn;
pub use damage::rejoin;
use ringhold_node::admin::audit::{Audit, By, Change};
use ringhold_node::membership::{StoppedMember, stopped_member};
use ringhold_node::runtime::logs;
use ringhold_node::runtime::time::utc;

/// Commands that finish sooner show no progress.
const QUIET: Duration = Duration::from_secs(1);

pub fn run(command: &StorageCommand, globals: &Globals, types: BuiltIn, output: Output) -> Result<u8, Failure> {
    logs::start(&Log { level: logs::level_of_client(globals.verbose), format: Format::Text });
    match command {
        StorageCommand::List => list(&Store::inspect(globals)?, output),
        StorageCommand::Verify => verify::run(globals, output),
        StorageCommand::Show { device, type_name, key, epoch, source } => {
            let registry = &types.for_describing(source, globals, || last_program(config::values(globals)))?;
            let store = Store::inspect(globals)?;
            let epoch = store.epoch(device, *epoch)?;
            match (type_name, key) {
                (Some(type_name), Some(key)) => {
                    let actor = ActorArgs { type_name: type_name.clone(), key: key.clone() };
                    show_actor(&store, device, epoch, &actor, registry, output)
                }
                _ => show(&store, device, epoch, registry, output),
            }
        }
        StorageCommand::Compact { device } => compact(&Store::open(globals)?, device.as_deref(), output),
        StorageCommand::Export { file, device } => export(globals, file, device.as_deref(), output),
        StorageCommand::AcceptLoss { device, yes } => damage::accept_loss(globals, *device, *yes, output),
        StorageCommand::Import { file, yes } => {
            location::read(globals, file, Layout::File, |copy| import(globals, file, &copy, *yes, output))
        }
    }
}

/// The data directory, locked by this process, and its checkpoints.
struct Store {
    folder: DataFolder,
    checkpoints: Checkpoints,
}

impl Store {
    /// Opens the directory without changing it.
    fn inspect(globals: &Globals) -> Result<Store, Failure> {
        let config = config_of_existing_directory(globals)?;
        let folder = DataFolder::inspect(&config.node.data_dir).map_err(failed)?;
        let options = checkpoints::Options { kept: config.checkpoints.kept as usize };
        Ok(Store { checkpoints: Checkpoints::inspect(&folder.checkpoints_path(), options).map_err(failed)?, folder })
    }

    fn open(globals: &Globals) -> Result<Store, Failure> {
        let config = config_of_existing_directory(globals)?;
        let kept = config.checkpoints.kept as usize;
        Store::open_or_make(&config.node.data_dir, kept, || unreachable!("the folder is there, and has its id"))
    }

    fn open_or_make(path: &Path, kept: usize, node_id: impl FnOnce() -> [u8; 16]) -> Result<Store, Failure> {
        let folder = DataFolder::open(path, node_id).map_err(failed)?;
        let blocks = Arc::new(Sled::open(&folder.checkpoints_path()).map_err(failed)?);
        Ok(Store { folder, checkpoints: Checkpoints::open(blocks, checkpoints::Options { kept }).map_err(failed)? })
    }

    /// Returns the newest whole checkpoint of a device, and warns about damaged ones.
    fn latest(&self, device: &str) -> Result<Found, Failure> {
        let found = self.checkpoints.latest(device).map_err(failed)?;
        if let Some(cost) = found.cost() {
            let _ = writeln!(stderr(), "warning: {device}: {cost}");
        }
        Ok(found)
    }

    /// Returns the given epoch, or the epoch of the newest undamaged checkpoint.
    fn epoch(&self, device: &str, epoch: Option<u64>) -> Result<u64, Failure> {
        let mut devices = self.checkpoints.devices();
        devices.extend(self.checkpoints.replicas().into_iter().map(checkpoints::replica_name));
        if !devices.iter().any(|known| known == device) {
            let known = if devices.is_empty() { "none has any".into() } else { devices.join(", ") + " have some" };
            return Err(Failure::usage(format!("no checkpoint of a device `{device}` is kept: {known}")));
        }
        match epoch {
            Some(epoch) => Ok(epoch),
            None => match self.latest(device)?.checkpoint {
                Some(manifest) => Ok(manifest.epoch),
                None => Err(failed(format!("every checkpoint of `{device}` is damaged"))),
            },
        }
    }
}

/// Returns the configuration, if its data directory exists.
fn config_of_existing_directory(globals: &Globals) -> Result<Config, Failure> {
    let config = config::values(globals)?;
    let path = &config.node.data_dir;
    // Opening the directory reports any other problem.
    if !DataFolder::exists(path) {
        return Err(Failure::usage(format!(
            "{} is not a data directory: name the node's with --data-dir",
            path.display()
        )));
    }
    Ok(config)
}

/// Reads the node's view of its cluster from a data directory; `None` if the node belongs to no cluster. The inner error describes
/// damage to the Raft log, which does not prevent an export.
pub(super) fn member(folder: &DataFolder) -> Result<Result<Option<StoppedMember>, String>, blocks::Error> {
    let control = folder.control_path();
    if !control.exists() {
        return Ok(Ok(None));
    }
    let blocks = match ReadOnly::open(&control) {
        Err(why @ blocks::Error::Damaged { .. }) => return Ok(Err(why.to_string())),
        blocks => blocks?,
    };
    let log = RaftLog::open(Arc::new(blocks), &control).map_err(|why| why.to_string());
    Ok(log.and_then(|log| stopped_member(&log).map_err(|why| why.to_string())))
}

/// Lists omissions with `find`, or reports that they cannot be known.
fn omissions(
    store: &Store,
    find: impl FnOnce(&Result<Option<StoppedMember>, String>) -> Result<Vec<String>, checkpoints::Error>,
) -> Result<Vec<String>, Failure> {
    let member = member(&store.folder);
    let unknown =
        member.as_ref().err().map(|why| format!("any shards that have moved, which cannot be checked ({why})"));
    Ok(find(&member.unwrap_or(Ok(None))).map_err(failed)?.into_iter().chain(unknown).collect())
}

/// Reports the data that a command has left out, and returns the exit code.
fn left_out(what: &str, lacks: &[String]) -> u8 {
    if lacks.is_empty() {
        return exit::OK;
    }
    let _ = writeln!(stderr(), "error: {}", left_out::text(what, lacks));
    exit::FAILED
}

fn failed(error: impl ToString) -> Failure {
    Failure::new(exit::FAILED, error.to_string())
}

/// Shows how many of these bytes are done.
fn progress(total: u64, what: &'static str) -> impl FnMut(u64) {
    let mut progress = Progress::new(total, Unit { text: bytes, what }, QUIET);
    move |done| progress.at(done)
}

fn list(store: &Store, output: Output) -> Result<u8, Failure> {
    let looked = store.checkpoints.looked();
    output.result(json_of(store, &looked), || {
        let mut table = Table::new(["DEVICE", ">EPOCH", "CUT AT (UTC)", "HOLDS", ">LANES", ">BYTES", ""]);
        for found in &looked {
            let mut row = row(found);
            row[6] = found.damage.as_ref().map(|damage| format!("damaged: {}", damage.what)).unwrap_or_default();
            table.row(row);
        }
        if table.is_empty() { "no checkpoints are kept\n".into() } else { table.text() + &on_disk(store, &looked) }
    });
    Ok(exit::OK)
}

fn row(found: &Looked) -> [String; 7] {
    let mut row: [String; 7] = Default::default();
    (row[0], row[1]) = (found.device.clone(), found.epoch.to_string());
    if let Some(manifest) = &found.manifest {
        row[2] = utc(manifest.at_us);
        row[3] = manifest.base.map_or("everything".into(), |base| format!("changes since {base}"));
        (row[4], row[5]) = (manifest.ring_pairs.to_string(), number(manifest.bytes()));
    }
    row
}

fn on_disk(store: &Store, looked: &[Looked]) -> String {
    let held: u64 = looked.iter().filter_map(|found| found.manifest.as_ref()).map(|manifest| manifest.bytes()).sum();
    let (count, disk) = (counted(looked.len() as u64, "checkpoint"), bytes(store.checkpoints.bytes_on_disk()));
    format!("\n{count}, {} in all; {disk} on disk\n", bytes(held))
}

fn json_of(store: &Store, looked: &[Looked]) -> Value {
    let checkpoint = |found: &Looked| {
        let mut value = match &found.manifest {
            Some(manifest) => manifest_json(manifest),
            None => json!({"device": found.device, "epoch": found.epoch}),
        };
        value["damage"] = json!(found.damage.as_ref().map(|damage| &damage.what));
        value
    };
    json!({
        "checkpoints": looked.iter().map(checkpoint).collect::<Vec<_>>(),
        "bytes_on_disk": store.checkpoints.bytes_on_disk(),
        "lost_syncs": store.checkpoints.lost_syncs(),
    })
}

fn manifest_json(manifest: &Manifest) -> Value {
    json!({
        "device": manifest.device,
        "epoch": manifest.epoch,
        "base": manifest.base,
        "at_us": manifest.at_us,
        "lanes": manifest.ring_pairs,
        "bytes": manifest.bytes(),
    })
}

/// The totals of one actor type in a checkpoint.
#[derive(Default)]
struct OfType {
    actors: u64,
    handled: u64,
    faults: u64,
    state_bytes: u64,
    /// Messages to its actors, queued or timed.
    messages: u64,
}

fn show(store: &Store, device: &str, epoch: u64, registry: &Registry, output: Output) -> Result<u8, Failure> {
    let chain = store.checkpoints.chain(device, epoch).map_err(failed)?;
    let about = store.checkpoints.about(&chain[0]).map_err(failed)?;
    let mut types: BTreeMap<TypeId, OfType> = BTreeMap::new();
    let (mut queued, mut timers, mut out, mut done) = (0u64, 0u64, 0u64, 0);
    let mut keys = 0u64;
    let mut letters = 0u64;
    let mut told = progress(chain.iter().map(|manifest| manifest.bytes()).sum(), "read");
    let visited = store.checkpoints.visit(device, epoch, |_, record, whole| {
        done += whole.len() as u64;
        told(done);
        match record {
            _ if record.is_idempotency_key() => keys += 1,
            _ if record.is_dead_letter() => letters += 1,
            _ if record.is_dispatcher_state() => {}
            Record::Actor { id, handled, faults, state } => {
                let found = types.entry(id.type_id).or_default();
                found.actors += 1;
                found.handled += Form::split(handled).0;
                found.faults += faults as u64;
                found.state_bytes += state.bytes().len() as u64;
            }
            Record::Queued { header, .. } => {
                queued += 1;
                types.entry(header.to().type_id).or_default().messages += 1;
            }
            Record::Timer { header, .. } => {
                timers += 1;
                types.entry(header.to().type_id).or_default().messages += 1;
            }
            Record::Out { .. } => out += 1,
            Record::Removed { .. } | Record::Cut(_) | Record::Node { .. } => {}
        }
        Ok::<_, checkpoints::Error>(())
    });
    drop(told);
    visited.map_err(failed)?;
    let mut rows: Vec<Value> =
        types.iter().map(|(type_id, found)| type_json(*type_id, found, &about, registry)).collect();
    rows.sort_by_key(|row| row["type"].as_str().map(str::to_string));
    let mut value = manifest_json(&chain[0]);
    value["chain"] = chain.len().into();
    value["types"] = rows.into();
    value["queued"] = queued.into();
    value["timers"] = timers.into();
    value["out"] = out.into();
    value["idempotency_keys"] = keys.into();
    value["dead_letters"] = letters.into();
    output.result(&value, || {
        let mut text = format!(
            "checkpoint {epoch} of {device}, cut at {} UTC, on {}",
            utc(chain[0].at_us),
            counted(chain[0].ring_pairs.into(), "lane")
        );
        if chain.len() > 1 {
            text.push_str(&format!(", in a chain of {}", chain.len()));
        }
        if keys > 0 {
            text.push_str(&format!(", with {}", counted(keys, "idempotency key")));
        }
        if letters > 0 {
            text.push_str(&format!(", with {}", counted(letters, "dead letter")));
        }
        text.push_str(&format!(
            "\n{} to be handled, {} to be sent later, {} on their way out\n\n",
            counted(queued, "message"),
            number(timers),
            number(out)
        ));
        text + &types_table(&value["types"])
    });
    Ok(exit::OK)
}

fn type_json(type_id: TypeId, found: &OfType, about: &About, registry: &Registry) -> Value {
    let kept = about.types.iter().find(|kept| kept.type_id == type_id);
    let (now, kept_hash) = (registry.get(type_id), kept.map(|kept| kept.layout_hash));
    let version = now.and_then(|now| now.version_of(kept_hash?));
    json!({
        "type": kept.map(|kept| &kept.name),
        "type_id": format!("0x{:08x}", type_id.0),
        "layout_hash": kept.map(|kept| format!("{:016x}", kept.layout_hash)),
        "actors": found.actors,
        "handled": found.handled,
        "faults": found.faults,
        "state_bytes": found.state_bytes,
        "messages": found.messages,
        "version": version,
        "in_this_binary": match now {
            Some(now) if kept_hash == Some(now.layout_hash) => "same",
            Some(_) if version.is_some() => "former",
            Some(_) => "changed",
            None => "missing",
        },
    })
}

fn types_table(types: &Value) -> String {
    let heading =
        ["TYPE", "LAYOUT", ">VERSION", ">ACTORS", ">HANDLED", ">FAULTS", ">STATE BYTES", ">MESSAGES", "IN THIS BINARY"];
    let mut table = Table::new(heading);
    for found in types.as_array().into_iter().flatten() {
        let text = |name: &str| found[name].as_str().unwrap_or_default().to_string();
        let count = |name: &str| number(found[name].as_u64().unwrap_or(0));
        table.row([
            found["type"].as_str().map_or_else(|| text("type_id"), str::to_string),
            text("layout_hash"),
            found["version"].as_u64().map_or("?".into(), number),
            count("actors"),
            count("handled"),
            count("faults"),
            count("state_bytes"),
            count("messages"),
            text("in_this_binary"),
        ]);
    }
    if table.is_empty() { "it holds no actors\n".into() } else { table.text() }
}

fn show_actor(
    store: &Store,
    device: &str,
    epoch: u64,
    args: &ActorArgs,
    registry: &Registry,
    output: Output,
) -> Result<u8, Failure> {
    /// Stops the search once the actor is found.
    enum Stop {
        Found(u64, u32, Vec<u8>),
        Failed(checkpoints::Error),
    }
    impl From<checkpoints::Error> for Stop {
        fn from(error: checkpoints::Error) -> Stop {
            Stop::Failed(error)
        }
    }
    let manifest = &store.checkpoints.chain(device, epoch).map_err(failed)?[0];
    let about = store.checkpoints.about(manifest).map_err(failed)?;
    let names = TypeNames::new(about.types.iter().map(|kept| kept.name.as_str()));
    let type_id = names
        .parse(&args.type_name)
        .map_err(|hint| Failure::usage(format!("the device has no actor type `{}`: {hint}", args.type_name)))?;
    let kept = about.types.iter().find(|kept| kept.type_id == type_id);
    let hash = kept.map(|kept| kept.layout_hash);
    let schema = registry.get(type_id).and_then(|now| match hash == Some(now.layout_hash) {
        true => Some(&now.schema),
        false => now.former(hash?).map(|former| &former.schema),
    });
    let key = schema.map(|schema| schema.key_type()).unwrap_or_default().parse(&args.key);
    let key = key.map_err(|why| Failure::usage(format!("invalid key: {why}")))?;
    let wanted = ActorId::new(type_id, key.key);
    let visited = store.checkpoints.visit(device, epoch, |_, record, _| match record {
        Record::Actor { id, handled, faults, state } if id == wanted => {
            let mut buffer = Vec::new();
            let plain = schema.and_then(|schema| Packing::of(&schema.state).plain(state, &mut buffer).ok());
            Err(Stop::Found(handled, faults, plain.unwrap_or(state.bytes()).to_vec()))
        }
        _ => Ok(()),
    });
    let (handled, faults, bytes) = match visited {
        Err(Stop::Found(handled, faults, state)) => (handled, faults, state),
        Err(Stop::Failed(error)) => return Err(failed(error)),
        Ok(()) => {
            return Err(Failure::new(exit::ACTOR, format!("checkpoint {epoch} of {device} has no actor {args}")));
        }
    };
    let (handled, form) = Form::split(handled);
    schema.map(|schema| check_owner(schema, &key, form, &bytes)).transpose()?;
    let state = schema.and_then(|schema| json::from_bytes(&schema.state, &bytes, &names));
    let hex = hex::encode(&bytes);
    let value = json!({
        "device": device,
        "epoch": epoch,
        "type": args.type_name,
        "key": key.to_json(&names),
        "handled": handled,
        "faults": faults,
        "state": state,
        "state_hex": state.is_none().then_some(&hex),
    });
    output.result(value, || {
        let (handled, faults) = (counted(handled, "message"), counted(faults.into(), "fault"));
        let head = format!("{args} in checkpoint {epoch} of {device}: {handled} handled, {faults}\n\n");
        match &state {
            Some(state) => head + &super::actor::fields(state),
            None => head + &format!("this binary does not have that version of the type; the state's bytes:\n{hex}\n"),
        }
    });
    Ok(exit::OK)
}

fn compact(store: &Store, device: Option<&str>, output: Output) -> Result<u8, Failure> {
    let devices = match device {
        Some(device) => {
            store.epoch(device, Some(0))?;
            vec![device.to_string()]
        }
        None => store.checkpoints.devices(),
    };
    let (mut table, mut results) = (Table::new(["DEVICE", ">EPOCH", ">CHECKPOINTS", ">BYTES", ">NOW"]), Vec::new());
    for device in devices {
        let held = store.checkpoints.manifests();
        let total = held.iter().filter(|manifest| manifest.device == device).map(|manifest| manifest.bytes()).sum();
        let compacted = store.checkpoints.compact(&device, &mut progress(total, "read")).map_err(failed)?;
        let Some(compacted) = compacted else { continue };
        table.row([
            device.clone(),
            compacted.epoch.to_string(),
            number(compacted.checkpoints as u64),
            number(compacted.bytes_before),
            number(compacted.bytes_after),
        ]);
        results.push(json!({
            "device": device,
            "epoch": compacted.epoch,
            "checkpoints": compacted.checkpoints,
            "bytes_before": compacted.bytes_before,
            "bytes_after": compacted.bytes_after,
        }));
    }
    output.result(json!({"compacted": results}), || {
        if table.is_empty() {
            "the newest checkpoint of every device is already a full one\n".into()
        } else {
            table.text()
        }
    });
    Ok(exit::OK)
}

fn export(globals: &Globals, to: &Location, device: Option<&str>, output: Output) -> Result<u8, Failure> {
    let Written { length, chosen, lacks } =
        location::write(globals, to, Layout::File, |file| export_to(&Store::inspect(globals)?, &file, device))?;
    let checkpoints: Vec<Value> =
        chosen.iter().map(|(device, epoch)| json!({"device": device, "epoch": epoch})).collect();
    let file = to.to_string();
    let value = json!({"file": file, "bytes": length, "checkpoints": checkpoints, "lacks": lacks});
    output.result(value, || {
        let chosen: String = chosen.iter().map(|(device, epoch)| format!("  {device}, checkpoint {epoch}\n")).collect();
        format!("{file}, {}:\n{chosen}", bytes(length))
    });
    Ok(left_out(&file, &lacks))
}

/// The contents of an export.
struct Written {
    length: u64,
    /// Devices and epochs.
    chosen: Vec<(String, u64)>,
    lacks: Vec<String>,
}

fn export_to(store: &Store, file: &Path, device: Option<&str>) -> Result<Written, Failure> {
    let devices = device.map_or_else(|| store.checkpoints.devices(), |device| vec![device.into()]);
    if devices.is_empty() {
        return Err(failed(match store.checkpoints.replicas().len() as u64 {
            0 => "no checkpoints are kept: there is nothing to export".into(),
            copies => left_out::only_copies(copies),
        }));
    }
    let mut chosen = Vec::new();
    for device in devices {
        let epoch = store.epoch(&device, None)?;
        chosen.push((device, epoch));
    }
    let mut total = 0;
    for (device, epoch) in &chosen {
        let chain = store.checkpoints.chain(device, *epoch).map_err(failed)?;
        total += chain.iter().map(|manifest| manifest.bytes()).sum::<u64>();
    }
    let at = |error: &dyn ToString| failed(format!("cannot write {}: {}", file.display(), error.to_string()));
    if file.exists() {
        return Err(Failure::usage(format!("{} exists: choose another name, or remove it", file.display())));
    }
    let folder = file.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // The file appears under its name complete or not at all.
    let written = tempfile::Builder::new().prefix(".ringhold-export").tempfile_in(folder).map_err(|e| at(&e))?;
    let mut out = BufWriter::new(written);
    let lacks = omissions(store, |member| left_out::of_export(&store.checkpoints, &chosen, device.is_none(), member))?;
    let (id, whole) = (store.folder.node_id(), lacks.is_empty());
    archive::write(&store.checkpoints, id, &chosen, whole, &mut out, &mut progress(total, "written"))
        .map_err(|error| at(&error))?;
    let written = out.into_inner().map_err(|error| at(error.error()))?;
    written.as_file().sync_all().map_err(|e| at(&e))?;
    let length = written.as_file().metadata().map_err(|e| at(&e))?.len();
    written.persist_noclobber(file).map_err(|error| at(&error.error))?;
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(|e| at(&e))?;
    Ok(Written { length, chosen, lacks })
}

/// Imports the export at `from`, whose contents are in `file`.
fn import(globals: &Globals, from: &Location, file: &Path, yes: bool, output: Output) -> Result<u8, Failure> {
    let read = |error: &dyn ToString| failed(format!("cannot import {}: {}", file.display(), error.to_string()));
    let open = || File::open(file).map(BufReader::new).map_err(|error| read(&error));
    let length = std::fs::metadata(file).map_err(|error| read(&error))?.len();
    let contents = archive::look(&mut open()?, &mut progress(length, "read")).map_err(|error| read(&error))?;
    let data_dir = config::values(globals)?.node.data_dir;
    // No node may start from a new directory whose import was interrupted.
    let staged = match StagedDirectory::for_node(&data_dir) {
        Err(backup::Error::NotEmpty(_)) => None,
        staged => Some(staged.map_err(failed)?),
    };
    let path = staged.as_ref().map_or(data_dir.as_path(), StagedDirectory::path);
    // Other devices keep all of their restore points.
    let store = Store::open_or_make(path, usize::MAX, || contents.node_id.into_bytes())?;
    if store.folder.node_id() != contents.node_id {
        return Err(Failure::usage(format!(
            "{} is from node {}, but the data directory {} belongs to node {}: import it into its node's directory, \
             or into a new one (`--data-dir`)",
            file.display(),
            contents.node_id,
            store.folder.path().display(),
            store.folder.node_id()
        )));
    }
    let replaced: Vec<String> = contents.checkpoints.iter().filter_map(|found| replaced(&store, found)).collect();
    if !replaced.is_empty() && !yes {
        output.confirm(&replaced.join("\n"), "Replace them?")?;
    }
    let total = contents.checkpoints.iter().map(|found| found.bytes).sum();
    let what = json!({"Import": {"file": from.to_string(), "replaced": replaced}});
    let audit = Arc::new(Audit::open(store.folder.path()));
    let change = Change::begin(Some(audit), RealNetwork.wall_us(), &By::Here, what);
    let imported = archive::import(&store.checkpoints, &mut open()?, &mut progress(total, "written"));
    change.end(imported.as_ref().map(drop).map_err(|error| error.to_string()));
    imported.map_err(|error| read(&error))?;
    let mut lacks = omissions(&store, |member| left_out::of_import(&store.checkpoints, &contents.checkpoints, member))?;
    if !contents.whole {
        lacks.push("the data that the export reported as left out".into());
    }
    drop(store);
    if let Some(staged) = staged {
        staged.publish(VERSION_FILE).map_err(failed)?;
    }
    let imported: Vec<Value> = contents
        .checkpoints
        .iter()
        .map(|found| json!({"device": found.device, "epoch": found.epoch, "at_us": found.at_us, "bytes": found.bytes}))
        .collect();
    let value = json!({"node": contents.node_id.to_string(), "checkpoints": imported, "lacks": lacks});
    output.result(value, || {
        let line = |found: &archive::Archived| {
            format!("{}: checkpoint {}, cut at {} UTC\n", found.device, found.epoch, utc(found.at_us))
        };
        contents.checkpoints.iter().map(line).collect()
    });
    Ok(left_out(&data_dir.display().to_string(), &lacks))
}

/// Describes the checkpoints that an import replaces.
fn replaced(store: &Store, found: &archive::Archived) -> Option<String> {
    let looked = store.checkpoints.looked();
    let epochs: Vec<u64> = looked.iter().filter(|old| old.device == found.device).map(|old| old.epoch).collect();
    let (first, last) = (epochs.first()?, epochs.last()?);
    let old = if first == last { format!("checkpoint {last}") } else { format!("checkpoints {first} to {last}") };
    Some(format!("{}: {old} would be replaced by checkpoint {}", found.device, found.epoch))
}
