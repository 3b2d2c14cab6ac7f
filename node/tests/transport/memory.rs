//! The simulator's network for tests in paused time, with the machine's real cryptography and wall clock.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::{AsyncUdpSocket, Runtime};
use ringhold_sim::network::{Machine, Net, Weather};
use ringhold_sim::trace::Trace;
use ringhold_wire::network::{BoxFuture, Network};

/// All sockets are on one machine, and every datagram arrives after one millisecond.
#[derive(Clone, Debug)]
pub struct MemoryNetwork {
    pub net: Net,
    machine: Arc<Machine>,
}

impl Default for MemoryNetwork {
    fn default() -> MemoryNetwork {
        let delay = Duration::from_millis(1);
        let net = Net::start(0, Weather { delay_min: delay, delay_max: delay, ..Weather::CALM }, Trace::new(false));
        MemoryNetwork { machine: net.machine(1, 0), net }
    }
}

impl Network for MemoryNetwork {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        self.machine.bind(self.machine.socket_address(address.port()))
    }

    fn runtime(&self) -> Arc<dyn Runtime> {
        self.machine.runtime()
    }

    fn resolve<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        // A name that resolves to several addresses is written as those addresses, joined by `=`.
        Box::pin(async move { address.split('=').map(|one| one.parse().map_err(io::Error::other)).collect() })
    }

    fn steady_us(&self) -> u64 {
        self.wall_us()
    }
}
