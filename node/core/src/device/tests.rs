use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use ringhold_kernels::bell::Bell;
use ringhold_kernels::clock::{MonotonicClock, SteadyClock};
use ringhold_kernels::clock_host::ClockHost;
use ringhold_kernels::clock_map::Options;
use ringhold_wire::network::{BoxFuture, RealNetwork};

use ringhold_kernels::outbox::{Owners, PARKED};
use ringhold_kernels::segment::{Segment, Shape};
use ringhold_storage::blocks::InMemory;
use ringhold_storage::checkpoints::Checkpoints;

use super::host::{DeviceBells, DeviceHost, NotifyBell};
use super::supervisor::{Limits, Over};
use super::switch::Switch;
use super::*;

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
}

/// Returns a device without a host, which keeps checkpoints in memory.
fn device() -> Arc<Device> {
    let registry = Arc::new(Registry::new());
    let limits = Limits {
        stalled_after: Duration::ZERO,
        deadlines: Default::default(),
        start_timeout: Duration::ZERO,
        leave_timeout: Duration::ZERO,
        can_be_killed: true,
        backoff_min: Duration::ZERO,
        backoff_max: Duration::ZERO,
    };
    let backend = Backend {
        shared_types: Arc::new([]),
        name: "x".into(),
        kind: config::DeviceKind::Cpu,
        shape: Shape { types: 0, ..Shape::default() },
        host: Box::new(NoHost),
        limits,
        unusable: None,
    };
    let shards = Arc::new(Shards::of_devices(1));
    let store = Checkpoints::open(Arc::new(InMemory::default()), Default::default()).unwrap();
    let (jobs, interval) = (Arc::new(ringhold_cluster::jobs::Blocking), Duration::from_secs(1));
    let options = checkpointer::Options { store, jobs, interval, newest: 0, copies: None };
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
    let segment = device.gateway.lock().link().segment().clone();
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
