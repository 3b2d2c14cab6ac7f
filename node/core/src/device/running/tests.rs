use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use ringhold_actor::clock::{MonotonicClock, SteadyClock};
use ringhold_kernels::bell::Bell;
use ringhold_kernels::clock_host::ClockHost;
use ringhold_kernels::clock_map::Options;
use ringhold_wire::network::{BoxFuture, RealNetwork};

use ringhold_actor::outbox::{Owners, PARKED};
use ringhold_kernels::segment::{Segment, Shape};
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::Checkpoints;

use super::*;
use crate::device::hosts::breaker;
use crate::device::hosts::host::{DeviceBells, DeviceHost, NotifyBell};
use crate::device::hosts::supervisor::{Limits, Over};
use crate::device::transfer::switch::Switch;

/// No host: the test itself serves the segment.
struct NoHost;

impl DeviceHost for NoHost {
    fn bells(&self) -> DeviceBells {
        let bell = Arc::new(NotifyBell::default());
        DeviceBells { workers: Arc::new(vec![bell.clone() as Arc<dyn Bell>]), node: bell }
    }

    fn start(&mut self, _: &Arc<Segment>) -> std::io::Result<Option<u32>> {
        Ok(None)
    }

    fn over(&mut self) -> BoxFuture<'_, Over> {
        Box::pin(std::future::pending())
    }

    fn kill(&mut self) {}
}

/// Drops everything.
struct NoOutlet;

impl Outlet for NoOutlet {
    fn carry(&self, _: &Device, _: &mut Outcome) {}

    fn room(&self) {}

    fn committed(&self, _: &Device) {}

    fn tenant_of(&self, _: ringhold_actor::id::TypeId) -> Option<String> {
        None
    }
}

const START_TIMEOUT: Duration = Duration::from_secs(5);

fn backend(kind: config::DeviceKind, host: impl DeviceHost + 'static) -> Backend {
    let limits = Limits {
        stalled_after: START_TIMEOUT,
        deadlines: Default::default(),
        start_timeout: START_TIMEOUT,
        leave_timeout: Duration::ZERO,
        can_be_killed: true,
        backoff_min: Duration::ZERO,
        backoff_max: Duration::ZERO,
    };
    Backend {
        shared_types: Arc::new([]),
        name: "x".into(),
        kind,
        shape: Shape { types: 0, ..Shape::default() },
        host: Box::new(host),
        limits,
        unusable: None,
        is_tentative: false,
    }
}

/// Returns a device without a host, which keeps checkpoints in memory.
fn device() -> Arc<Device> {
    let (registry, backend) = (Arc::new(Registry::new()), backend(config::DeviceKind::Cpu, NoHost));
    let shards = Arc::new(Shards::of_devices(1));
    let store = Checkpoints::open(Arc::new(InMemory::default()), Default::default()).unwrap();
    let (jobs, interval) = (Arc::new(ringhold_cluster::jobs::Blocking), Duration::from_secs(1));
    let options = checkpointer::Options { store, jobs, interval, fast_interval: None, newest: 0, copies: None };
    let retention = Retention { retained_bytes_max: 0, committed: Default::default(), epoch: 0 };
    let about = About {
        name: "x".into(),
        kept_as: "x".into(),
        index: 0,
        number: 0,
        flow: (&config::Queues::default()).into(),
        batches: Batches { messages: 1, delay: Duration::ZERO },
        keeps: Some((options, retention)),
        shards,
    };
    let made = Device::new(about, &backend, &registry, Arc::new(RealNetwork));
    made.map_err(|e| e.to_string()).unwrap()
}

#[tokio::test]
async fn nothing_waits_for_shards_to_leave_a_device_that_is_not_cut() {
    let device = device();
    device.serving.lock().switches = false;
    device.quiescence.mark_quiesced();
    let parked = Owners::from_fn(|_| PARKED);
    let (mut switch, carried) = Switch::leaving(parked, std::iter::once(7).collect(), 1);
    let both = async { tokio::join!(device.switch(&NoOutlet, &mut switch), carried) };
    let (made, carried) = tokio::time::timeout(Duration::from_secs(10), both).await.expect("both end");
    assert!(made.is_ok() && carried.is_err() && !switch.done);
}

#[test]
fn a_status_tells_what_the_host_knows_of_its_devices_clock() {
    let device = device();
    let segment = device.dispatcher.lock().link().segment().clone();
    assert_eq!(device.status().clock, None, "none is known");

    let (clock, line) = (MonotonicClock::start(), segment.clock());
    const BEHIND_NS: u64 = 86_400_000_000_000;
    let mut host = ClockHost::new(segment.clone(), Box::new(clock), Options::default());
    while device.status().clock.is_none() {
        host.step();
        // Answer as a device does.
        line.device_ns.store(clock.now_ns() - BEHIND_NS, Relaxed);
        line.reply.store(line.request.load(Acquire), Release);
    }
    let known = device.status().clock.unwrap();
    assert!(known.offset_ns.abs_diff(BEHIND_NS as i64) <= known.error_ns, "{known:?}");
    assert_eq!((known.samples, known.pauses, known.paused), (8, 0, false));

    segment.reset_telemetry();
    assert_eq!(device.status().clock, None, "the next host does not know yet");
}

/// A host whose segment the test writes to, until the host is killed.
#[derive(Clone, Default)]
struct ManualHost {
    segment: Arc<parking_lot::Mutex<Option<Arc<Segment>>>>,
    killed: Arc<tokio::sync::Notify>,
    kills: Arc<std::sync::atomic::AtomicU32>,
}

impl DeviceHost for ManualHost {
    fn bells(&self) -> DeviceBells {
        NoHost.bells()
    }

    fn start(&mut self, segment: &Arc<Segment>) -> std::io::Result<Option<u32>> {
        *self.segment.lock() = Some(segment.clone());
        Ok(None)
    }

    fn over(&mut self) -> BoxFuture<'_, Over> {
        Box::pin(async {
            self.killed.notified().await;
            "killed".into()
        })
    }

    fn kill(&mut self) {
        *self.segment.lock() = None;
        self.killed.notify_one();
        self.kills.fetch_add(1, Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_has_no_time_limit_while_its_compiler_makes_progress() {
    for has_fallback in [false, true] {
        let (device, gpu, cpu) = (device(), ManualHost::default(), ManualHost::default());
        let mut backends = vec![backend(config::DeviceKind::Cuda, gpu.clone())];
        backends.extend(has_fallback.then(|| backend(config::DeviceKind::Cpu, cpu.clone())));
        let long = START_TIMEOUT * 100;
        let limits = breaker::Limits { failures: 5, window: long, retry_min: long, retry_max: long };
        let task = tokio::spawn(device.clone().supervise(backends, limits, Arc::new(NoOutlet), Default::default()));
        for progress in 1..30 {
            tokio::time::sleep(START_TIMEOUT / 5).await;
            if let Some(segment) = &*gpu.segment.lock() {
                segment.device().compiling.store(progress, Relaxed);
            }
            if let Some(segment) = &*cpu.segment.lock() {
                segment.device().running_term.store(segment.node().term.load(Acquire) as u32, Release);
            }
        }
        let kills = u32::from(has_fallback);
        assert_eq!((device.is_running(), gpu.kills.load(Relaxed)), (has_fallback, kills));
        tokio::time::sleep(START_TIMEOUT * 3 / 2).await;
        assert_eq!(gpu.kills.load(Relaxed), kills + 1, "a compiler that hangs is ended");
        task.abort();
    }
}
