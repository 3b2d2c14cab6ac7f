//! Tests connections between nodes over a lossy simulated network. The same seed gives the same trace.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::Endpoint;
use ringhold_cluster::fault;
use ringhold_cluster::peers::{CallError, PeerHello, PeerName, PeerRefused, PeerService, Peers};
use ringhold_sim::network::{Machine, Net, Weather};
use ringhold_sim::random::seed_secrets;
use ringhold_sim::trace::Trace;
use ringhold_wire::counters::Counters;
use ringhold_wire::network::{BoxFuture, Network};
use ringhold_wire::tls::{Authority, Role};
use ringhold_wire::transport;
use ringhold_wire::wire::StreamKind;
use tokio::time::{Instant, sleep, timeout};

const PORT: u16 = 7400;
const WITHIN: Duration = Duration::from_secs(2);
const WEATHER: Weather = Weather {
    delay_min: Duration::from_micros(200),
    delay_max: Duration::from_millis(5),
    loss_per_mille: 20,
    duplicate_per_mille: 20,
    straggle_per_mille: 10,
    straggle: Duration::from_millis(40),
    datagram_bytes_max: 1_400,
};

struct Echo(PeerHello);

impl PeerService for Echo {
    fn about(&self) -> PeerHello {
        self.0.clone()
    }

    fn judge(&self, _: &PeerHello, _: SocketAddr) -> Result<(), PeerRefused> {
        Ok(())
    }

    fn answer(&self, from: PeerName, request: Vec<u8>) -> BoxFuture<'_, Result<Vec<u8>, String>> {
        Box::pin(async move {
            sleep(Duration::from_millis(u64::from(from.id[0]))).await;
            Ok(request)
        })
    }
}

struct Node {
    machine: Arc<Machine>,
    peers: Peers,
    endpoint: Endpoint,
    _service: Arc<dyn PeerService>,
}

fn start(machine: Arc<Machine>, authority: &Authority, id: u8, incarnation: u64) -> Node {
    let network: Arc<dyn Network> = machine.clone();
    let identity = authority.identity(Role::Node, &*network).unwrap();
    let address = machine.socket_address(PORT).to_string();
    let name = PeerName { id: [id; 16], incarnation, name: format!("n{id}"), address, ..PeerName::default() };
    let service: Arc<dyn PeerService> = Arc::new(Echo(PeerHello::new("simulated", name)));
    let peers = Peers::new(network.clone(), identity.clone(), Arc::downgrade(&service));
    let counters = Arc::new(Counters::default());
    let endpoint = transport::server_endpoint(&network, machine.socket_address(PORT), &identity, &counters).unwrap();
    tokio::spawn(accept(endpoint.clone(), peers.clone(), counters));
    Node { machine, peers, endpoint, _service: service }
}

/// Accepts connections from other nodes, as a node's server does.
async fn accept(endpoint: Endpoint, peers: Peers, counters: Arc<Counters>) {
    while let Some(incoming) = endpoint.accept().await {
        let (peers, counters) = (peers.clone(), counters.clone());
        tokio::spawn(async move {
            let Ok(connection) = incoming.await else { return };
            let Ok((send, mut recv)) = connection.accept_bi().await else { return };
            match fault::preamble(&mut recv, &counters).await {
                Ok(preamble) => assert_eq!(preamble.kind, StreamKind::Peer),
                Err(_) => return,
            }
            if let Err(Some(fault)) = peers.serve(&connection, send, recv, &counters).await {
                fault.end(&connection);
            }
        });
    }
}

impl Node {
    async fn ask(&self, other: &Node, what: &[u8]) -> Result<Vec<u8>, CallError> {
        let started = Instant::now();
        let address = other.machine.socket_address(PORT).to_string();
        let answer = self.peers.call(&address, None, what.into(), WITHIN).await;
        assert!(started.elapsed() <= WITHIN, "a call ends by its deadline");
        answer
    }

    /// Retries a request until it gets a response, and returns how long that took.
    async fn ask_until_answered(&self, other: &Node) -> Duration {
        let started = Instant::now();
        while self.ask(other, b"are you there").await.is_err() {
            assert!(started.elapsed() < Duration::from_secs(60), "they never found each other again");
            sleep(Duration::from_millis(20)).await;
        }
        started.elapsed()
    }
}

async fn scenario(seed: u64) -> (u64, Duration) {
    seed_secrets(seed);
    let trace = Trace::new(false);
    let net = Net::start(seed, WEATHER, trace.clone());
    let machines: Vec<_> = (1..=3).map(|number| net.machine(number, 0)).collect();
    let authority = Authority::in_memory(&*machines[0]).unwrap();
    let mut nodes: Vec<_> =
        machines.iter().zip(1..).map(|(machine, id)| start(machine.clone(), &authority, id, 1)).collect();

    let all = async |nodes: &[Node]| {
        for a in nodes {
            for b in nodes.iter().filter(|b| !Arc::ptr_eq(&a.machine, &b.machine)) {
                a.ask_until_answered(b).await;
                let large = vec![7; 100_000];
                let answer = a.ask(b, &large).await;
                trace.event(format_args!("asked {:?}", answer.map(|answer| answer == large)));
            }
        }
    };
    all(&nodes).await;

    // During a partition, calls time out at their deadline. The nodes reconnect when it heals.
    net.cut(&nodes[0].machine, &nodes[1].machine, true);
    let error = nodes[0].ask(&nodes[1], b"x").await.unwrap_err();
    trace.event(format_args!("{error}"));
    nodes[0].ask_until_answered(&nodes[2]).await;
    let cut = Instant::now();
    while cut.elapsed() < Duration::from_secs(20) {
        let error = nodes[0].ask(&nodes[1], b"x").await.unwrap_err();
        trace.event(format_args!("{error}"));
        sleep(Duration::from_millis(20)).await;
    }
    net.cut(&nodes[0].machine, &nodes[1].machine, false);
    let mended = nodes[0].ask_until_answered(&nodes[1]).await;

    // One node receives from the other but cannot reach it. Its packets are retransmitted at growing intervals.
    net.cut_one_way(&nodes[0].machine, &nodes[1].machine, true);
    let cut = Instant::now();
    while cut.elapsed() < Duration::from_millis(10_500) {
        nodes[0].ask(&nodes[1], b"x").await.unwrap_err();
        sleep(Duration::from_millis(20)).await;
    }
    net.cut_one_way(&nodes[0].machine, &nodes[1].machine, false);
    let heard = nodes[0].ask_until_answered(&nodes[1]).await;
    assert!(heard < Duration::from_secs(5), "seed {seed}: it took {heard:?} after it was out of reach");

    // A node loses power and restarts with the same identity.
    let gone = nodes.pop().unwrap();
    net.power_off(&gone.machine);
    let machine = gone.machine.clone();
    drop(gone);
    nodes.push(start(machine, &authority, 3, 2));
    let back = nodes[2].ask_until_answered(&nodes[0]).await;
    all(&nodes).await;
    for node in &nodes {
        node.peers.stop();
        node.endpoint.close(0u32.into(), b"");
        let _ = timeout(WITHIN, node.endpoint.wait_idle()).await;
    }
    (trace.hash(), mended.max(back))
}

fn run(seed: u64) -> (u64, Duration) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(scenario(seed))
}

#[test]
fn nodes_find_each_other_again_after_cuts_and_restarts_and_a_seed_repeats() {
    let runs: Vec<_> = (1..=8).map(run).collect();
    for (seed, (hash, back)) in (1..).zip(&runs) {
        assert!(*back < Duration::from_secs(10), "seed {seed}: it took {back:?}");
        assert_eq!(run(seed).0, *hash, "seed {seed} does not repeat");
    }
    assert_ne!(runs[0].0, runs[1].0);
}

/// The first node keeps calling a node that is down, which starts at every moment of the attempts and their back-off.
#[tokio::test(start_paused = true)]
async fn a_node_that_has_connected_is_reached_by_the_next_call() {
    for down_ms in (50..7_000).step_by(150) {
        let weather = Weather { loss_per_mille: 0, ..WEATHER };
        let net = Net::start(down_ms, weather, Trace::new(false));
        let (here, there) = (net.machine(1, 0), net.machine(2, 0));
        let authority = Authority::in_memory(&*here).unwrap();
        let (caller, address) = (start(here, &authority, 1, 1), there.socket_address(PORT).to_string());
        let calls = async {
            loop {
                caller.peers.call(&address, None, Vec::new(), WITHIN).await.unwrap_err();
                sleep(Duration::from_millis(10)).await;
            }
        };
        let _ = timeout(Duration::from_millis(down_ms), calls).await;
        let returned = start(there, &authority, 2, 1);
        returned.ask(&caller, b"here").await.unwrap();
        assert_eq!(caller.ask(&returned, b"there").await, Ok(b"there".into()), "after {down_ms} ms");
    }
}
