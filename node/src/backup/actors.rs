//! Reads the actors of one type out of a backup.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use ringhold_actor::id::{Key, TypeId};
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::schema::Schema;
use ringhold_actor::tenant::Tenant;
use ringhold_kernels::checkpoint::{self, Record, Stored};
use ringhold_storage::backup;
use ringhold_storage::blocks::Sled;
use ringhold_storage::checkpoints::{self, Checkpoints, Options, replica_name};
use ringhold_wire::tls::DEFAULT_TENANT;

use super::restore::{bytes_of, open};
use super::{Error, OfDevice, Verified, file_of, io_at};
use ringhold_node::device::producers::Producers;
use ringhold_node::device::switch::Carried;
use ringhold_node::membership::chain::adopted;
use ringhold_node::membership::shards::ShardSet;

/// An actor in a backup, or one of its messages to itself.
pub(crate) struct BackedUp<'a> {
    pub tenant: &'a str,
    /// The layout of its type in which its state or its message is.
    pub layout_hash: u64,
    pub item: Item<'a>,
}

pub(crate) enum Item<'a> {
    Actor {
        key: Key,
        handled: u64,
        faults: u32,
        state: Stored<'a>,
    },
    /// A message that was already queued is due at time zero.
    Timer {
        due_us: u64,
        header: Header,
        payload: &'a [u8],
    },
}

/// Why a visit ended early.
enum Stop<E> {
    Store(checkpoints::Error),
    Damaged(String),
    Visitor(E),
}

impl<E> From<checkpoints::Error> for Stop<E> {
    fn from(error: checkpoints::Error) -> Stop<E> {
        Stop::Store(error)
    }
}

impl<E> From<checkpoint::Error> for Stop<E> {
    fn from(error: checkpoint::Error) -> Stop<E> {
        Stop::Damaged(error.to_string())
    }
}

impl Verified {
    /// Returns the tenants that the cluster had, by name.
    pub(crate) fn tenants(&self) -> BTreeMap<String, Tenant> {
        let others = self.state.tenants().into_iter().map(|tenant| (tenant.name, Tenant(tenant.number)));
        others.chain([(DEFAULT_TENANT.into(), Tenant::DEFAULT)]).collect()
    }

    /// Returns the layouts in which the cluster's nodes had a type: several during an upgrade.
    pub(crate) fn layouts(&self, name: &str) -> Vec<u64> {
        let types = self.contents.types.iter().filter(|of| of.name == name);
        types.filter_map(|of| u64::from_str_radix(&of.layout_hash, 16).ok()).collect()
    }

    /// Returns the schemas of a type's [layouts](Verified::layouts), if the cluster kept its program.
    pub(crate) fn schemas(&self, name: &str) -> Vec<Schema> {
        self.layouts(name).into_iter().filter_map(|layout_hash| self.state.schema(layout_hash)).collect()
    }

    /// Visits every actor of a type and its timers once, of all tenants. One device at a time is unpacked below `scratch`. Calls `progress` with
    /// the total number of bytes and how many of them are done. Returns the backup's producers.
    pub(crate) fn visit<E: From<Error>>(
        &self,
        name: &str,
        scratch: &Path,
        progress: &mut dyn FnMut(u64, u64),
        each: &mut dyn FnMut(BackedUp<'_>) -> Result<(), E>,
    ) -> Result<Producers, E> {
        let mut producers = Producers::default();
        let (total, mut before) = (bytes_of(&self.contents), 0);
        for device in &self.contents.devices {
            let path = self.folder.join(file_of(device.number));
            let failed = |source: backup::Error| Error::File { path: path.clone(), source };
            let folder = tempfile::tempdir_in(scratch).map_err(io_at("write to", scratch))?;
            let blocks = Sled::open(folder.path()).map_err(|error| failed(checkpoints::Error::from(error).into()))?;
            let store =
                Checkpoints::open(Arc::new(blocks), Options::default()).map_err(|error| failed(error.into()))?;
            let term = self.state.devices[&device.number].term;
            backup::restore(&store, device.number, term, &mut open(&path)?, &mut |done| progress(total, before + done))
                .map_err(failed)?;
            self.visit_device(&store, device, name, &mut producers, each).map_err(|stop| match stop {
                Stop::Store(error) => failed(error.into()).into(),
                Stop::Damaged(what) => failed(backup::Error::Damaged(what)).into(),
                Stop::Visitor(error) => error,
            })?;
            before += device.bytes;
        }
        Ok(producers)
    }

    fn visit_device<E>(
        &self,
        store: &Checkpoints,
        device: &OfDevice,
        name: &str,
        producers: &mut Producers,
        each: &mut dyn FnMut(BackedUp<'_>) -> Result<(), E>,
    ) -> Result<(), Stop<E>> {
        let stored_as = replica_name(device.number);
        let chain = device.epoch.map(|epoch| store.chain(&stored_as, epoch)).transpose()?.unwrap_or_default();
        let abouts = chain.iter().map(|manifest| store.about(manifest)).collect::<Result<Vec<_>, _>>()?;
        // A chain uses one layout of a type. So do its later adoptions, unless they record their own. Without a chain, such
        // adoptions use their node's layout.
        let listed = || abouts.iter().flat_map(|about| &about.types).filter(|kept| kept.name == name);
        let kept = listed().find(|kept| kept.actors > 0).or_else(|| listed().next()).map(|kept| kept.layout_hash);
        let of_node = || self.state.nodes.get(&device.node)?.types.get(name).copied();
        let layout_hash = kept.or_else(of_node);

        let (tenants, type_id) = (self.tenants(), TypeId::of(name));
        let mut take = |record: &Record<'_>, shards: &ShardSet, layout_hash: Option<u64>| {
            let own = |due_us, header: Header, payload| {
                let is_own = header.is(Kind::Tell) && header.from() == header.to() && !header.is_stopped();
                is_own.then_some((header.to(), Item::Timer { due_us, header, payload }))
            };
            let found = match *record {
                Record::Actor { id, handled, faults, state } => {
                    Some((id, Item::Actor { key: id.key, handled, faults, state }))
                }
                Record::Timer { due_us, header, payload } => own(due_us, header, payload),
                Record::Queued { header, payload, .. } | Record::Out { header, payload } => own(0, header, payload),
                Record::Removed { .. } | Record::Cut(_) | Record::Node { .. } => None,
            };
            let Some((id, item)) = found else { return Ok(()) };
            if record.is_of_producer() && shards.has(id.key) {
                return producers.restore(record).map_err(|why| Stop::Damaged(why.into()));
            }
            if !type_id.is_type_of(id.type_id) || !shards.has(id.key) {
                return Ok(());
            }
            // Skip leftover actors of a removed tenant.
            let Some((tenant, _)) = tenants.iter().find(|(_, tenant)| type_id.of_tenant(**tenant) == id.type_id) else {
                return Ok(());
            };
            let layout_hash =
                layout_hash.ok_or_else(|| Stop::Damaged(format!("the layout of `{name}` is not recorded")))?;
            each(BackedUp { tenant, layout_hash, item }).map_err(Stop::Visitor)
        };

        // A checkpoint may still contain actors of shards that have left the device. For a shard that has returned, the
        // newest adoption is complete.
        let mut left: ShardSet = self.state.shards_of(device.number).map(|shard| shard as usize).collect();
        for (_, bytes) in store.adoptions_after(&stored_as, abouts.first().map_or(0, adopted))?.into_iter().rev() {
            let adoption = Carried(bytes);
            let (_, shards) = adoption.head().ok_or_else(|| Stop::Damaged("an adoption has no head".into()))?;
            let shards = shards.and(&left);
            let own = adoption.layouts().into_iter().flatten().find(|(id, _)| *id == type_id).map(|(_, hash)| hash);
            adoption.each(|record, _| take(record, &shards, own.or(layout_hash)))?;
            left = left.without(&shards);
        }
        match device.epoch {
            Some(epoch) => store.visit(&stored_as, epoch, |_, record, _| take(&record, &left, layout_hash)),
            None => Ok(()),
        }
    }
}
