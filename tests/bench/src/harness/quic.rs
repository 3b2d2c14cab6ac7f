//! A bare quinn connection: the transport of clients and nodes, and nothing else.
//!
//! Both ends are set up by the same functions as a node's, so that certificates, ciphers, datagram sizes and windows match.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::{Connection, Endpoint, Incoming, RecvStream, SendStream};
use ringhold_wire::counters::Counters;
use ringhold_wire::network::{Network, RealNetwork};
use ringhold_wire::tls::{Identity, NODE_NAME};
use ringhold_wire::transport::{PEER_WINDOW_BYTES, client_config, client_endpoint, server_endpoint};

use super::{Failure, us_since};

pub const LOOPBACK: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// A message on the wire: a header and a small payload.
pub const MESSAGE_BYTES: usize = 64;
/// The size of each write to a stream.
const WRITE_BYTES: usize = 64 * 1024;

/// The kind of connection whose flow-control windows are used.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Windows {
    ClientToNode,
    NodeToNode,
}

impl Windows {
    fn apply(self, connection: &Connection) {
        if self == Windows::NodeToNode {
            connection.set_receive_window(PEER_WINDOW_BYTES.into());
            connection.set_send_window(PEER_WINDOW_BYTES.into());
        }
    }
}

/// Listens on loopback, passes the address to `ready`, and serves connections until the future is dropped.
pub async fn serve(identity: &Identity, windows: Windows, ready: impl FnOnce(SocketAddr)) -> Result<(), Failure> {
    let network: Arc<dyn Network> = Arc::new(RealNetwork);
    let endpoint = server_endpoint(&network, LOOPBACK, identity, &Arc::new(Counters::default()))?;
    ready(endpoint.local_addr()?);
    while let Some(incoming) = endpoint.accept().await {
        tokio::spawn(answer(incoming, windows));
    }
    Ok(())
}

/// Echoes the first stream, and answers each later stream with the number of bytes that it carried.
async fn answer(incoming: Incoming, windows: Windows) -> Result<(), Failure> {
    let connection = incoming.await?;
    windows.apply(&connection);
    let (mut send, mut receive) = connection.accept_bi().await?;
    tokio::spawn(async move {
        let mut message = [0; MESSAGE_BYTES];
        while receive.read_exact(&mut message).await.is_ok() && send.write_all(&message).await.is_ok() {}
    });
    while let Ok((mut send, mut receive)) = connection.accept_bi().await {
        let mut bytes = 0u64;
        while let Some(chunk) = receive.read_chunk(usize::MAX, true).await? {
            bytes += chunk.bytes.len() as u64;
        }
        send.write_all(&bytes.to_le_bytes()).await?;
        send.finish()?;
    }
    Ok(())
}

/// The client's end.
pub struct Bare {
    _endpoint: Endpoint,
    connection: Connection,
    echo: (SendStream, RecvStream),
}

impl Bare {
    pub async fn connect(address: SocketAddr, identity: &Identity, windows: Windows) -> Result<Bare, Failure> {
        let network: Arc<dyn Network> = Arc::new(RealNetwork);
        let endpoint = client_endpoint(&network, address)?;
        let connection = endpoint.connect_with(client_config(&network, identity)?, address, NODE_NAME)?.await?;
        windows.apply(&connection);
        let echo = connection.open_bi().await?;
        Ok(Bare { _endpoint: endpoint, connection, echo })
    }

    /// Times round trips of one message at a time, in microseconds.
    pub async fn echoes(&mut self, count: usize) -> Result<Vec<f64>, Failure> {
        let (send, receive) = &mut self.echo;
        let mut times_us = Vec::with_capacity(count);
        let mut answer = [0; MESSAGE_BYTES];
        for i in 0..count {
            let began = Instant::now();
            send.write_all(&[i as u8; MESSAGE_BYTES]).await?;
            receive.read_exact(&mut answer).await?;
            times_us.push(us_since(began));
            assert_eq!(answer, [i as u8; MESSAGE_BYTES]);
        }
        Ok(times_us)
    }

    /// Times a stream from the first write until the receiver confirms that it has read everything.
    pub async fn stream(&self, messages: u64) -> Result<Duration, Failure> {
        let bytes = messages * MESSAGE_BYTES as u64;
        let block = vec![0xa5; WRITE_BYTES];
        let began = Instant::now();
        let (mut send, mut receive) = self.connection.open_bi().await?;
        for written in (0..bytes).step_by(WRITE_BYTES) {
            send.write_all(&block[..WRITE_BYTES.min((bytes - written) as usize)]).await?;
        }
        send.finish()?;
        let mut arrived = [0; 8];
        receive.read_exact(&mut arrived).await?;
        let elapsed = began.elapsed();
        assert_eq!(u64::from_le_bytes(arrived), bytes);
        Ok(elapsed)
    }
}
