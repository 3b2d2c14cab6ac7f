//! The interface to the outside world: datagrams, wall time, randomness, host names.
//!
//! `main` chooses one [`Network`], and everything in the node and the client goes through it. [`RealNetwork`] uses the machine's;
//! the simulator has one that repeats exactly for a seed. Deadlines and delays use tokio's clock, which the simulator controls;
//! only wall time is read here.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quinn::crypto::{HandshakeTokenKey, HmacKey};
use quinn::{AsyncUdpSocket, ConnectionIdGenerator, Runtime};
use ringhold_actor::clock::{Clock, MonotonicClock};
use rustls::crypto::CryptoProvider;
use rustls::time_provider::TimeProvider;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinHandle};

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

pub type ConnectionIds = Arc<dyn Fn() -> Box<dyn ConnectionIdGenerator> + Send + Sync>;

/// Network, wall time and randomness. There is one for each process, or in the simulator for each simulated machine.
///
/// The default methods use the real machine, so the simulator must override all that are not deterministic.
pub trait Network: fmt::Debug + Send + Sync + 'static {
    /// Opens a UDP socket. Port 0 picks any free port.
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let socket = std::net::UdpSocket::bind(address)?;
        let state = quinn::udp::UdpSocketState::new((&socket).into())?;
        // Best effort: smaller buffers only cost throughput under load.
        let _ = state.set_recv_buffer_size((&socket).into(), SOCKET_BUFFER_BYTES);
        let _ = state.set_send_buffer_size((&socket).into(), SOCKET_BUFFER_BYTES);
        quinn::TokioRuntime.wrap_udp_socket(socket)
    }

    /// Returns the runtime that drives quinn's tasks and timers.
    fn runtime(&self) -> Arc<dyn Runtime> {
        Arc::new(quinn::TokioRuntime)
    }

    /// Returns the runtime that is reserved for a node's control plane, so that heartbeats and lease renewals wait behind no other
    /// work. With `None`, as in the simulator, the control plane shares the caller's runtime.
    fn control_runtime(&self) -> Option<Handle> {
        None
    }

    /// Resolves `host:port` to its addresses.
    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(tokio::net::lookup_host(address).await?.collect()) })
    }

    /// Fills `bytes` with cryptographically secure random bytes (in the simulator: derived from the seed).
    fn random(&self, bytes: &mut [u8]) {
        provider().secure_random.fill(bytes).expect("the machine has a source of randomness");
    }

    /// Returns the wall time in microseconds since the Unix epoch.
    fn wall_us(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |t| t.as_micros() as u64)
    }

    /// Returns the wall time at the start of the process plus the monotonic time since, in the same unit. It never jumps.
    fn steady_us(&self) -> u64 {
        MonotonicClock::of_this_process().now_us()
    }

    /// Returns the time by which leases expire, in microseconds. Unlike [`Network::steady_us`], it continues while the machine is
    /// suspended.
    fn lease_us(&self) -> u64 {
        self.steady_us()
    }

    /// Returns the id of this process.
    fn process_id(&self) -> u32 {
        std::process::id()
    }

    /// Returns the cryptography for TLS. Its randomness comes from this network, too.
    fn crypto_provider(&self) -> Arc<CryptoProvider> {
        Arc::new(provider())
    }

    /// Returns the clock by which certificates are validated.
    fn time_provider(&self) -> Arc<dyn TimeProvider> {
        Arc::new(rustls::time_provider::DefaultTimeProvider)
    }

    /// Returns the generator of an endpoint's connection ids; `None` for quinn's own, which are random.
    fn connection_ids(&self) -> Option<ConnectionIds> {
        None
    }

    /// Returns the key of the stateless-reset tokens for endpoints without a certificate. With these tokens an endpoint tells
    /// peers that their connection is gone.
    fn reset_key(&self) -> Arc<dyn HmacKey> {
        let mut key = [0; 64];
        self.random(&mut key);
        Arc::new(ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &key))
    }

    /// Returns the key of the tokens with which clients prove their address.
    fn token_key(&self) -> Arc<dyn HandshakeTokenKey> {
        let mut key = [0; 64];
        self.random(&mut key);
        Arc::new(ring::hkdf::Salt::new(ring::hkdf::HKDF_SHA256, &[]).extract(&key))
    }
}

/// The machine's own network, clock and randomness. Needs a tokio runtime with I/O and time.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealNetwork;

/// The buffer size requested for sockets. The kernel limits it to `net.core.rmem_max` and `wmem_max`.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

impl Network for RealNetwork {
    fn lease_us(&self) -> u64 {
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let since_boot_ns = now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64;
        since_boot_ns.wrapping_add(MonotonicClock::of_this_process().offset_ns) / 1_000
    }

    fn control_runtime(&self) -> Option<Handle> {
        static RUNTIME: OnceLock<Option<Handle>> = OnceLock::new();
        let start = || {
            let warn =
                |why: &io::Error| tracing::warn!("cannot start the control thread: {why}. Load may now delay leases");
            start_control_thread().inspect_err(warn).ok()
        };
        RUNTIME.get_or_init(start).clone()
    }
}

/// How far the control thread lowers its nice value, if the process may do that.
const CONTROL_NICE: i32 = -10;

/// Starts the thread of [`Network::control_runtime`]. It lives as long as the process.
fn start_control_thread() -> io::Result<Handle> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    std::thread::Builder::new().name("control".into()).spawn(move || {
        // On Linux the nice value belongs to the thread.
        if let Err(why) = rustix::process::nice(CONTROL_NICE) {
            tracing::debug!("the control thread runs at normal priority: {why}");
        }
        runtime.block_on(std::future::pending::<()>());
    })?;
    Ok(handle)
}

/// Runs a future on [`Network::control_runtime`], and with it all tasks that it spawns. Dropping the result cancels the future.
pub async fn on_control_runtime<T: Send + 'static>(network: &dyn Network, future: BoxFuture<'static, T>) -> T {
    struct AbortOnDrop(AbortHandle);
    impl Drop for AbortOnDrop {
        fn drop(&mut self) {
            self.0.abort();
        }
    }
    let Some(runtime) = network.control_runtime() else { return future.await };
    let task = runtime.spawn(future);
    let _abort = AbortOnDrop(task.abort_handle());
    joined(task).await
}

/// Returns the output of a task, or continues its panic. Never resolves if the task was cancelled: a runtime that shuts down
/// cancels its tasks one by one, and the waiting task is about to be dropped too.
pub async fn joined<T>(task: JoinHandle<T>) -> T {
    match task.await {
        Ok(output) => output,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => std::future::pending().await,
    }
}

/// Returns ring's cryptography, with all its cipher suites.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but certificates, tokens and S3 use it too")]
pub fn default_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns ring's cryptography, with TLS 1.3's cipher suites ordered by their speed on processors with AES instructions.
pub fn provider() -> CryptoProvider {
    use rustls::crypto::ring::cipher_suite;
    CryptoProvider {
        cipher_suites: vec![
            cipher_suite::TLS13_AES_128_GCM_SHA256,
            cipher_suite::TLS13_AES_256_GCM_SHA384,
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        ..default_provider()
    }
}

/// Returns a random number from 0 to 1: for jitter, not for keys.
pub fn chance(network: &dyn Network) -> f64 {
    let mut bytes = [0; 8];
    network.random(&mut bytes);
    u64::from_le_bytes(bytes) as f64 / u64::MAX as f64
}

/// The wall time of a [`Network`] in the form that quinn's tokens need.
#[derive(Debug)]
pub(crate) struct WallTime(pub Arc<dyn Network>);

impl quinn::TimeSource for WallTime {
    fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_micros(self.0.wall_us())
    }
}
