//! The stream of a lane: frames in one direction, and the receiver's acknowledgements in the other.

use bytes::Bytes;
use quinn::{RecvStream, SendStream};
use ringhold_wire::frame::{FrameHeader, FrameReader, LaneError};

use crate::peers::PeerName;

/// A stream between two nodes that carries a lane's messages.
#[derive(Debug)]
pub struct LaneStream {
    /// The peer's identity from the handshake.
    pub node: PeerName,
    pub writer: LaneWriter,
    pub reader: LaneReader,
}

/// Writes this side's frames.
#[derive(Debug)]
pub struct LaneWriter(SendStream);

/// Reads the other side's frames.
#[derive(Debug)]
pub struct LaneReader(RecvStream, FrameReader);

impl LaneStream {
    pub(crate) fn new(node: PeerName, send: SendStream, recv: RecvStream) -> LaneStream {
        LaneStream { node, writer: LaneWriter(send), reader: LaneReader(recv, FrameReader::default()) }
    }
}

impl LaneWriter {
    /// Writes a frame. Returns once the stream has accepted all of it.
    ///
    /// # Errors
    /// If the stream is closed.
    pub async fn write(&mut self, header: FrameHeader, body: Bytes) -> Result<(), LaneError> {
        debug_assert_eq!(header.len as usize, body.len());
        let head = Bytes::copy_from_slice(&header.to_bytes());
        match self.0.write_all_chunks(&mut [head, body]).await {
            Ok(()) => Ok(()),
            Err(quinn::WriteError::ConnectionLost(e)) => Err(e.into()),
            Err(_) => Err(LaneError::Reset),
        }
    }
}

impl LaneReader {
    /// Returns the next frame, or `None` if the peer has finished the stream. Cancel-safe.
    ///
    /// # Errors
    /// If the stream is broken, or the data is not a valid frame.
    pub async fn next(&mut self) -> Result<Option<(FrameHeader, &mut [u8])>, LaneError> {
        self.1.next(&mut self.0).await
    }
}
