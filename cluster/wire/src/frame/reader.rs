//! Reads frames from a stream.

use quinn::{ConnectionError, ReadError, RecvStream};
use tokio::time::Instant;

use super::{FRAME_BYTES_TARGET, FRAME_HEADER_BYTES, FrameError, FrameHeader};
use crate::wire;

/// Why no frame could be read.
#[derive(Debug, thiserror::Error)]
pub enum LaneError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("a frame took more than {} s for each 256 KiB", wire::FRAME_DEADLINE.as_secs())]
    TooSlow,
    #[error("the peer reset the lane")]
    Reset,
    #[error(transparent)]
    Connection(#[from] ConnectionError),
}

/// Reads frames from a stream with large reads into one reused buffer.
#[derive(Debug)]
pub struct FrameReader {
    bytes: Vec<u8>,
    /// The range of `bytes` that was read and not yet returned.
    start: usize,
    end: usize,
}

/// The size of a read while the length of the frame is unknown: a typical frame of a busy lane, and the header of the next one.
const READ_BYTES: usize = FRAME_BYTES_TARGET + 2 * FRAME_HEADER_BYTES;
/// The initial size of the buffer, which grows to that of the largest frame.
const READER_BYTES: usize = 2 * FRAME_BYTES_TARGET;

impl Default for FrameReader {
    fn default() -> FrameReader {
        // The kernel zeroes pages when they are first touched, so most of a quiet session's buffer uses no memory.
        FrameReader { bytes: vec![0; READER_BYTES], start: 0, end: 0 }
    }
}

impl FrameReader {
    /// Returns the next frame, or `None` if the peer finished the lane. Cancel-safe: no bytes are lost.
    pub async fn next(&mut self, stream: &mut RecvStream) -> Result<Option<(FrameHeader, &mut [u8])>, LaneError> {
        let mut began = None;
        let header = loop {
            let frame = self.frame()?;
            if let Some(header) = frame
                && self.end - self.start >= FRAME_HEADER_BYTES + header.len as usize
            {
                break header;
            }
            let partial = self.end > self.start;
            let read = stream.read(self.make_room(frame));
            let read = if partial {
                let parts = frame.map_or(1, |header| header.len.div_ceil(wire::FRAME_DEADLINE_BYTES).max(1));
                let deadline = *began.get_or_insert_with(Instant::now) + parts * wire::FRAME_DEADLINE;
                tokio::time::timeout_at(deadline, read).await.map_err(|_| LaneError::TooSlow)?
            } else {
                read.await
            };
            match read {
                Ok(Some(n)) => self.end += n,
                Ok(None) if partial => return Err(FrameError::Truncated.into()),
                Ok(None) => return Ok(None),
                Err(ReadError::ConnectionLost(e)) => return Err(e.into()),
                Err(_) => return Err(LaneError::Reset),
            }
        };
        let body = self.start + FRAME_HEADER_BYTES;
        self.start = body + header.len as usize;
        Ok(Some((header, &mut self.bytes[body..self.start])))
    }

    /// Returns the header of the current frame, if it has arrived.
    fn frame(&self) -> Result<Option<FrameHeader>, FrameError> {
        let head = self.bytes[self.start..self.end].first_chunk::<FRAME_HEADER_BYTES>();
        head.map(FrameHeader::from_bytes).transpose()
    }

    /// Returns the buffer for the next read. It ends not far behind the current frame, so that few bytes of the next frame have
    /// to be moved, and the buffer stays small enough for the cache.
    fn make_room(&mut self, frame: Option<FrameHeader>) -> &mut [u8] {
        self.bytes.copy_within(self.start..self.end, 0);
        (self.start, self.end) = (0, self.end - self.start);
        let want = frame.map_or(READ_BYTES, |header| header.len as usize + 2 * FRAME_HEADER_BYTES);
        let want = want.max(self.end + FRAME_HEADER_BYTES);
        if want > self.bytes.len() {
            self.bytes.resize(want.next_multiple_of(READER_BYTES), 0);
        }
        &mut self.bytes[self.end..want]
    }
}
