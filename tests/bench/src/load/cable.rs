//! A real network for some clients that can be cut: all their sockets fail at once, and new ones work.

use std::cell::RefCell;
use std::fmt;
use std::io::{self, IoSliceMut};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use ringhold_wire::network::{Network, RealNetwork};

#[derive(Debug, Default)]
pub struct Cable {
    sockets: Mutex<Vec<Weak<Socket>>>,
}

impl Cable {
    /// Makes all current sockets fail.
    pub fn cut(&self) {
        let sockets = std::mem::take(&mut *self.sockets.lock().unwrap_or_else(PoisonError::into_inner));
        for socket in sockets.iter().filter_map(Weak::upgrade) {
            socket.cut.store(true, SeqCst);
            if let Some(waker) = socket.waiting().take() {
                waker.wake();
            }
        }
    }
}

impl Network for Cable {
    fn bind(&self, address: SocketAddr) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let socket = RealNetwork.bind(address)?;
        let socket = Arc::new(Socket { socket, cut: AtomicBool::new(false), waiting: Mutex::default() });
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&socket));
        Ok(socket)
    }
}

struct Socket {
    socket: Arc<dyn AsyncUdpSocket>,
    cut: AtomicBool,
    /// The task that waits for datagrams, which a cut must wake.
    waiting: Mutex<Option<Waker>>,
}

/// The most bytes of datagrams that the system delivers at once.
const ARRIVED_BYTES: usize = 64 << 10;

thread_local! {
    /// Shared by all sockets of a thread. A quinn endpoint has buffers for as many datagrams as may arrive at once. That would be
    /// 13 MB per client, and gigabytes for a crowd in one process. With one datagram at a time it is 0.2 MB.
    static ARRIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; ARRIVED_BYTES]);
}

/// Splits datagrams that arrived together into one buffer each. Any without a buffer are dropped, as datagrams may be.
fn deal(arrived: &[u8], whole: RecvMeta, buffers: &mut [IoSliceMut<'_>], meta: &mut [RecvMeta]) -> usize {
    let datagrams = arrived[..whole.len].chunks(whole.stride.max(1));
    let mut count = 0;
    for ((datagram, buffer), meta) in datagrams.zip(buffers).zip(meta) {
        let len = datagram.len().min(buffer.len());
        buffer[..len].copy_from_slice(&datagram[..len]);
        *meta = RecvMeta { len, stride: len, ..whole };
        count += 1;
    }
    count
}

impl Socket {
    fn waiting(&self) -> std::sync::MutexGuard<'_, Option<Waker>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.socket.fmt(f)
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        self.socket.clone().create_io_poller()
    }

    fn try_send(&self, transmit: &Transmit) -> io::Result<()> {
        // An error here would end quinn's task for the connection, and nothing would tell the client.
        if self.cut.load(SeqCst) { Ok(()) } else { self.socket.try_send(transmit) }
    }

    fn poll_recv(
        &self,
        cx: &mut Context,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        // Store the waker before checking `cut`, so that a later cut finds it.
        *self.waiting() = Some(cx.waker().clone());
        if self.cut.load(SeqCst) {
            return Poll::Ready(Err(io::Error::other("the network was cut")));
        }
        ARRIVED.with_borrow_mut(|arrived| {
            let mut whole = [RecvMeta::default()];
            let received = self.socket.poll_recv(cx, &mut [IoSliceMut::new(arrived)], &mut whole);
            received.map_ok(|count| if count == 0 { 0 } else { deal(arrived, whole[0], buffers, meta) })
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.socket.max_transmit_segments()
    }

    fn max_receive_segments(&self) -> usize {
        1
    }

    fn may_fragment(&self) -> bool {
        self.socket.may_fragment()
    }
}
