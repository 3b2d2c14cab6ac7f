//! Takes backups as the command does, and reads them as tables, so that they are compared with the same model.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringhold::client::{self, Client};
use ringhold_cluster::state::{DeviceNumber, State};
use ringhold_kernels::checkpoint::Record;
use ringhold_node::device::switch::Carried;
use ringhold_node::membership::chain::adopted;
use ringhold_node::membership::shards::ShardSet;
use ringhold_storage::backup::{self, Writer};
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::{self, Checkpoints, replica_name};
use ringhold_wire::wire;
use ringhold_wire::wire::admin::{BackupBegun, Request, Response};
use tokio::time::sleep;

use super::rows::{Contents, Kind};
use super::{Shared, Taken, span};
use crate::random::{Random, Stream};

/// The timeout for each request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause between two backups.
const PAUSE_MAX: Duration = Duration::from_millis(1_000);
/// Cards are left out, because a backup may contain part of an import.
const KINDS: [Kind; 2] = [Kind::Journal, Kind::Sketch];

type Failure = Box<dyn std::error::Error>;

impl Shared {
    /// Takes one backup after another. A backup may fail, but one that succeeds must be complete.
    pub(super) async fn keep_backing_up(self: Arc<Shared>, client: Client) {
        let r = &mut Random::new(self.world.seed, Stream::Tables, 15);
        while !self.is_stopping() {
            sleep(span(r, PAUSE_MAX)).await;
            if let Err(why) = self.back_up(&client, false).await {
                self.world.trace.event(format_args!("a backup failed: {why}"));
                self.world.figures.lock().disks.backups_failed += 1;
            }
        }
    }

    /// Takes a backup, and records its actors. `is_last` says that nothing happens afterwards.
    pub(super) async fn back_up(&self, client: &Client, is_last: bool) -> Result<(), client::Error> {
        let began = self.now();
        let within_ms = TIMEOUT.as_millis() as u64 * 9 / 10;
        let Response::BackupBegun(begun) = send(client, Request::BackUp { within_ms }).await? else {
            panic!("a backup began with another response")
        };
        let returned = self.now();
        let files = download(client, &begun).await;
        let _ = send(client, Request::EndBackup { id: begun.id }).await;
        match read(&begun.state, &files?) {
            Ok(tables) => {
                self.world.trace.event(format_args!("a backup of moments {began} to {returned} is complete"));
                self.world.figures.lock().disks.backups += 1;
                self.taken.lock().push(Taken {
                    is_backup: true,
                    began,
                    returned,
                    is_last,
                    lacking: Vec::new(),
                    tables,
                });
            }
            Err(why) => self.world.violation(format!("the backup of moment {began} cannot be restored: {why}")),
        }
        Ok(())
    }
}

async fn send(client: &Client, request: Request) -> Result<Response, client::Error> {
    match client.request(wire::Request::Cluster(request), TIMEOUT).await? {
        wire::Response::Cluster(response) => Ok(response),
        other => panic!("a backup got {other:?}"),
    }
}

/// Returns the file of each device.
async fn download(client: &Client, begun: &BackupBegun) -> Result<BTreeMap<DeviceNumber, Vec<u8>>, client::Error> {
    let mut files = BTreeMap::new();
    for of in &begun.devices {
        let mut file = Writer::begin(Vec::new(), of.device.into()).expect("memory takes every write");
        for number in 0.. {
            let part = Request::BackupPart { id: begun.id, node: of.node, device: of.device, number };
            let Response::BackupPart(Some(item)) = send(client, part).await? else { break };
            file.put(&item).expect("memory takes every write");
        }
        files.insert(of.device, file.end().expect("memory takes every write").0);
    }
    Ok(files)
}

/// Restores the files, and returns the actors in the shards that each device owns.
fn read(state: &[u8], files: &BTreeMap<DeviceNumber, Vec<u8>>) -> Result<BTreeMap<Kind, Contents>, Failure> {
    let state = State::from_bytes(state)?;
    let store = Checkpoints::open(Arc::new(InMemory::default()), checkpoints::Options::default())?;
    let mut tables = BTreeMap::from(KINDS.map(|kind| (kind, Contents::new())));
    let mut take = |record: &Record<'_>, shards: &ShardSet| {
        if let Record::Actor { id, handled, faults, state } = *record
            && let Some((kind, table)) = tables.iter_mut().find(|(kind, _)| kind.id(id.key.0) == id)
            && shards.has(id.key)
        {
            table.insert(id.key.0, kind.found(handled, faults, state.bytes()));
        }
        Ok::<_, Failure>(())
    };
    for (&number, device) in &state.devices {
        let (file, name) = (files.get(&number).ok_or("a device is missing")?, replica_name(number));
        backup::restore(&store, number, device.term, &mut file.as_slice(), &mut |_| ())?;
        let newest = store.latest(&name)?.checkpoint;
        let covered = newest.as_ref().map(|newest| store.about(newest)).transpose()?.map_or(0, |about| adopted(&about));
        // The newest adoption of a shard replaces all that came before.
        let mut left: ShardSet = state.shards_of(number).map(|shard| shard as usize).collect();
        for (_, bytes) in store.adoptions_after(&name, covered)?.into_iter().rev() {
            let adoption = Carried(bytes);
            let shards = adoption.head().ok_or("an adoption has no head")?.1.and(&left);
            adoption.each(|record, _| take(record, &shards))?;
            left = left.without(&shards);
        }
        if let Some(newest) = newest {
            store.visit(&name, newest.epoch, |_, record, _| take(&record, &left))?;
        }
    }
    Ok(tables)
}
