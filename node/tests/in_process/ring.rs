//! Emulated devices whose ring kernel runs in the test process, without a separate device host.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ringhold::Registry;
use ringhold::config;
use ringhold::config::DeviceKind;
use ringhold_kernels::bell::Bell;
use ringhold_kernels::emulated::{Host, Program};
use ringhold_kernels::ring_kernel::{self, Plan};
use ringhold_kernels::segment::{STOP_AT_ONCE, Segment};
use ringhold_node::device::host::{DeviceBells, DeviceHost, Devices, NotifyBell, Planned, RealDevices};
use ringhold_node::device::supervisor::Over;
use ringhold_wire::network::BoxFuture;

/// Behaves like the real devices, except for emulated ones. Every second one of those runs the kernel that returns.
#[derive(Default)]
pub struct RingDevices {
    real: RealDevices,
    next_returns: AtomicBool,
}

impl Devices for RingDevices {
    fn plan(&self, devices: &config::Devices) -> Result<Vec<Planned>, ringhold_node::device::Error> {
        let planned = |device: &config::Device| {
            let cpu = config::Device { kind: DeviceKind::Cpu, ..device.clone() };
            let fallbacks = (device.fallback == config::Fallback::Cpu).then_some(cpu).into_iter().collect();
            Planned { device: device.clone(), unusable: None, fallbacks, place: Default::default() }
        };
        Ok(devices.0.iter().map(planned).collect())
    }

    fn host(
        &self,
        config: &config::Device,
        sharers: u32,
        workers: usize,
        registry: &Arc<Registry>,
    ) -> io::Result<Box<dyn DeviceHost>> {
        if config.kind != DeviceKind::Emulated {
            return self.real.host(config, sharers, workers, registry);
        }
        let bell: Arc<dyn Bell> = Arc::<NotifyBell>::default();
        let (workers, registry) = (Arc::new(vec![bell; workers]), registry.clone());
        let returns = self.next_returns.fetch_not(Relaxed);
        Ok(Box::new(RingHost { registry, returns, workers, node: Arc::default(), running: None }))
    }
}

struct RingHost {
    registry: Arc<Registry>,
    returns: bool,
    /// These bells are never rung, because a ring kernel and its host poll.
    workers: Arc<Vec<Arc<dyn Bell>>>,
    node: Arc<NotifyBell>,
    running: Option<(Host, Arc<Segment>)>,
}

/// The memory size, and the number of threads per block.
const BYTES: u64 = 64 << 20;
const THREADS: u32 = 32;

impl DeviceHost for RingHost {
    fn bells(&self) -> DeviceBells {
        DeviceBells { workers: self.workers.clone(), node: self.node.clone() }
    }

    fn start(&mut self, segment: &Arc<Segment>) -> io::Result<Option<u32>> {
        let plan = Plan { returns: self.returns, ..Plan::divide(BYTES, THREADS, &self.registry, segment.shape()) };
        let table_bytes = plan.table_bytes(segment.shape().workers);
        segment.kernel().table_bytes_max.store(table_bytes, Relaxed);
        let source = ring_kernel::source(&self.registry, segment.shape(), &plan).map_err(io::Error::other)?;
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let program = Program::compile(&source, &[], folder).map_err(io::Error::other)?;
        let host = Arc::new(program).start(segment, self.node.clone()).map_err(io::Error::other)?;
        self.running = Some((host, segment.clone()));
        Ok(None)
    }

    fn over(&mut self) -> BoxFuture<'_, Over> {
        Box::pin(async {
            let Some((host, _)) = &self.running else { return std::future::pending().await };
            while !host.is_over() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let (host, _) = self.running.take().expect("it was just seen");
            match host.join() {
                Ok(()) => "ended in order".into(),
                Err(e) => e.to_string().into(),
            }
        })
    }

    fn kill(&mut self) {
        if let Some((_, segment)) = &self.running {
            segment.node().stop.store(STOP_AT_ONCE, std::sync::atomic::Ordering::Release);
        }
    }

    fn switches(&self) -> bool {
        false
    }
}

impl Drop for RingHost {
    fn drop(&mut self) {
        self.kill();
    }
}
