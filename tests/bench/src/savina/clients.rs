//! Asks per second of many clients with a connection each, compared with as many bare connections.
//!
//! Each client asks its own actor, one ask at a time. The endpoints are those of the `quic` section.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use quinn::Connection;
use ringhold::Key;
use ringhold::client::{Client, Options};
use ringhold_wire::counters::Counters;
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{Authority, NODE_NAME, Role};
use ringhold_wire::transport::{client_config, client_endpoint, server_endpoint};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use crate::ours::actors::echo;
use crate::peers::Flavour;
use crate::quic::{Failure, LOOPBACK, MESSAGE_BYTES, serve_node};

/// The numbers of clients, and their total number of asks.
pub struct Load {
    pub clients: &'static [usize],
    pub asks: usize,
    pub turns: usize,
}

impl Load {
    pub const FULL: Load = Load { clients: &[1, 10, 100, 1_000], asks: 10_000, turns: 5 };
    pub const QUICK: Load = Load { clients: &[1, 100], asks: 2_000, turns: 1 };
}

/// The median total asks per second for one number of clients.
pub struct Figures {
    pub clients: usize,
    pub ours: f64,
    pub bare: f64,
}

pub fn run(load: &Load) -> Result<Vec<Figures>, Failure> {
    let network: Arc<dyn Network> = Arc::new(RealNetwork);
    let authority = Authority::in_memory(&*network)?;
    let (stop_node, node_stopped) = oneshot::channel();
    let (node, node_address) = serve_node(&network, &authority, node_stopped)?;
    let (stop_bare, bare_stopped) = oneshot::channel();
    let (bare, bare_address) = serve_bare(&network, &authority, bare_stopped)?;
    let figures = Flavour::CurrentThread.block_on(async {
        let identity = authority.identity(Role::Client, &*network)?;
        let mut figures = Vec::new();
        for clients in load.clients.iter().copied() {
            let each = load.asks / clients;
            let options = || Options::new(node_address.to_string(), identity.clone()).with::<echo::Actor>();
            let (mut ours, mut theirs) = (Vec::new(), Vec::new());
            for _ in 0..clients {
                ours.push(Client::connect(options()).await?);
                let endpoint = client_endpoint(&network, bare_address)?;
                theirs
                    .push(endpoint.connect_with(client_config(&network, &identity)?, bare_address, NODE_NAME)?.await?);
            }
            let (mut our_rates, mut bare_rates) = (Vec::new(), Vec::new());
            // The first turn warms up and is not counted.
            for turn in 0..=load.turns {
                let began = Instant::now();
                all(ours.iter().cloned().zip(0..).map(|(client, key)| ask(client, key, each))).await?;
                let asked = began.elapsed();
                let began = Instant::now();
                all(theirs.iter().cloned().map(|connection| echo(connection, each))).await?;
                let echoed = began.elapsed();
                if turn > 0 {
                    our_rates.push((each * clients) as f64 / asked.as_secs_f64());
                    bare_rates.push((each * clients) as f64 / echoed.as_secs_f64());
                }
            }
            let median = |mut rates: Vec<f64>| {
                rates.sort_by(f64::total_cmp);
                rates[rates.len() / 2]
            };
            figures.push(Figures { clients, ours: median(our_rates), bare: median(bare_rates) });
            all(ours.into_iter().map(|client| async { Ok(client.close().await?) })).await?;
        }
        Ok::<_, Failure>(figures)
    });
    drop((stop_node, stop_bare));
    node.join().expect("the node's thread does not panic")?;
    bare.join().expect("the bare server's thread does not panic")?;
    figures
}

/// Runs the tasks concurrently.
async fn all<F: Future<Output = Result<(), Failure>> + Send + 'static>(
    tasks: impl Iterator<Item = F>,
) -> Result<(), Failure> {
    let mut running: JoinSet<_> = tasks.collect();
    while let Some(ended) = running.join_next().await {
        ended??;
    }
    Ok(())
}

async fn ask(client: Client, key: u64, asks: usize) -> Result<(), Failure> {
    for _ in 0..asks {
        client.ask(Key(key), echo::Message::Ask { value: 1, padding: 0 }).await?;
    }
    Ok(())
}

async fn echo(connection: Connection, asks: usize) -> Result<(), Failure> {
    let (mut send, mut receive) = connection.open_bi().await?;
    let mut answer = [0; MESSAGE_BYTES];
    for _ in 0..asks {
        send.write_all(&[1; MESSAGE_BYTES]).await?;
        receive.read_exact(&mut answer).await?;
    }
    send.finish()?;
    Ok(())
}

/// Echoes what comes on each stream of each connection.
fn serve_bare(
    network: &Arc<dyn Network>,
    authority: &Authority,
    stopped: oneshot::Receiver<()>,
) -> Result<(JoinHandle<Result<(), Failure>>, SocketAddr), Failure> {
    let network = network.clone();
    let identity = authority.identity(Role::Node, &*network)?;
    let (to_client, address) = mpsc::channel();
    let thread = thread::spawn(move || {
        Flavour::CurrentThread.block_on(async {
            let endpoint = server_endpoint(&network, LOOPBACK, &identity, &Arc::new(Counters::default()))?;
            to_client.send(endpoint.local_addr()?)?;
            let accept = async {
                while let Some(incoming) = endpoint.accept().await {
                    tokio::spawn(async move {
                        let Ok(connection) = incoming.await else { return };
                        while let Ok((mut send, mut receive)) = connection.accept_bi().await {
                            let mut message = [0; MESSAGE_BYTES];
                            while receive.read_exact(&mut message).await.is_ok()
                                && send.write_all(&message).await.is_ok()
                            {}
                        }
                    });
                }
            };
            tokio::select! {
                () = accept => {}
                _ = stopped => {}
            }
            Ok(())
        })
    });
    Ok((thread, address.recv().map_err(|_| "the bare server did not start")?))
}
