//! A device with one worker, for tests of states that rest packed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{SystemTime, UNIX_EPOCH};

use ringhold_actor::hlc::Hlc;
use ringhold_actor::id::{ActorId, Key};
use ringhold_actor::message::{Header, Kind};
use ringhold_actor::registry::Registry;
use ringhold_actor::tenant::Tenant;
use ringhold_kernels::checkpoint::{self, Cut, Record, Stored};
use ringhold_kernels::link::Refused;

use super::world::{Device, Engine, Random, start_timeout};

/// The handled count, the faults and the plain state of each actor.
pub type Actors = BTreeMap<(u32, u64), (u64, u32, Vec<u8>)>;

/// A device with one worker. The test plays the node's role.
pub struct Shop {
    pub device: Device,
    pub registry: Arc<Registry>,
    pub tenant: Tenant,
    /// The position of the type that messages in JSON are for.
    pub type_index: usize,
    epoch: u64,
    sent: u64,
    pub output: Vec<(Header, Vec<u8>)>,
}

impl Shop {
    pub fn with(registry: Arc<Registry>, engine: Engine, records: &[u8]) -> Shop {
        let mut device = Device::new(&registry, engine);
        device.link.begin_restored_term(0);
        device.start(&registry);
        let mut shop =
            Shop { device, registry, tenant: Tenant::DEFAULT, type_index: 0, epoch: 0, sent: 0, output: Vec::new() };
        let mut down = records.to_vec();
        checkpoint::push_cut(&mut down, &Cut::default());
        shop.run_until(|shop| {
            let sent = shop.device.link.send_down(0, &down);
            down.drain(..sent);
            shop.device.link.is_running() || shop.device.link.outgrown().is_some()
        });
        shop
    }

    pub fn run_until(&mut self, mut is_done: impl FnMut(&mut Shop) -> bool) {
        let is_in_time = start_timeout();
        while !is_done(self) {
            assert!(is_in_time(), "{:#?}", self.device.link.read());
            let now_us = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
            self.device.step(&mut Random(1), now_us);
            self.device.link.drain(100, |header, payload| self.output.push((*header, payload.to_vec())));
        }
    }

    pub fn settle(&mut self) {
        self.run_until(|shop| shop.device.link.is_quiet() && shop.device.link.read()[0].timers == 0);
    }

    /// Sends a client's message to an actor of the current tenant.
    pub fn push(&mut self, kind: Kind, to: ActorId, payload: &[u8]) {
        self.run_until(|shop| shop.try_push(kind, to, payload).is_ok());
    }

    pub fn try_push(&mut self, kind: Kind, to: ActorId, payload: &[u8]) -> Result<(), Refused> {
        let to = ActorId::new(to.type_id.of_tenant(self.tenant), to.key);
        self.sent += 1;
        let header = Header::new(kind, to, ActorId::new(Default::default(), Key(self.sent)), payload.len(), Hlc(0));
        self.device.link.push(&header, payload)
    }

    /// Returns the records of all actors.
    pub fn cut(&mut self) -> Vec<u8> {
        self.settle();
        self.cut_now().0
    }

    /// Cuts a device that may be busy. Returns its records, and the last one separately.
    pub fn cut_now(&mut self) -> (Vec<u8>, Cut) {
        self.epoch += 1;
        self.device.link.ask_cut(self.epoch, true);
        let mut records = Vec::new();
        self.run_until(|shop| shop.device.link.collect_cut(0, shop.epoch, &mut records, usize::MAX));
        let last = records.split_off(records.len() - checkpoint::CUT_BYTES);
        let Some(Ok(Record::Cut(cut))) = checkpoint::records(&last).next() else { panic!("{last:?}") };
        (records, cut)
    }

    pub fn actors(&mut self) -> Actors {
        let records = self.cut();
        let actors = checkpoint::records(&records).map(|record| {
            let Ok(Record::Actor { id, handled, faults, state }) = record else { panic!("{record:?}") };
            let packing = &self.registry.get(id.type_id).unwrap().packing;
            let packs = packing.grows() || packing.is_used() && matches!(self.device.engine, Engine::Cpu { .. });
            assert_eq!(matches!(state, Stored::Packed(_)), packs);
            let plain = packing.plain(state, &mut Vec::new()).unwrap().to_vec();
            ((id.type_id.0, id.key.0), (handled, faults, plain))
        });
        actors.collect()
    }

    /// Returns the memory that the worker holds for actors, and the part that is in use.
    pub fn memory(&mut self) -> (u64, u64) {
        for _ in 0..200 {
            self.device.step_worker(0, 0);
        }
        let reading = &self.device.link.read()[0];
        (reading.table_bytes, reading.table_bytes - reading.free_bytes)
    }

    pub fn charged_bytes(&self) -> u64 {
        self.device.segment.block_bytes(0).iter().map(|bytes| bytes.load(Relaxed)).sum()
    }
}
