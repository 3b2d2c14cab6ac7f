//! Encodes the rows of a checked file on a thread, and hands them over in batches.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use tokio::sync::mpsc;

use crate::cli::tables::waiting::on_thread;
use crate::exit::Failure;
use crate::load::loader::{Encoded, Loader};

/// The most rows and bytes in a batch.
const ROWS_MAX: usize = 8_192;
const BYTES_MAX: usize = 1 << 20;

/// Consecutive rows. They share one buffer, because it is slow to free many allocations of another thread.
#[derive(Default)]
pub struct Batch {
    /// Each row without its bytes, and their place.
    rows: Vec<(Encoded<'static>, Range<usize>)>,
    bytes: Vec<u8>,
}

impl Batch {
    fn push(&mut self, row: Encoded<'_>) {
        let Encoded { place, key, form, handled, faults, bytes } = row;
        let range = self.bytes.len()..self.bytes.len() + bytes.len();
        self.rows.push((Encoded { place, key, form, handled, faults, bytes: &[] }, range));
        self.bytes.extend_from_slice(bytes);
    }

    fn is_full(&self) -> bool {
        self.rows.len() == ROWS_MAX || self.bytes.len() >= BYTES_MAX
    }

    pub fn rows(&self) -> impl ExactSizeIterator<Item = Encoded<'_>> {
        self.rows.iter().map(|(row, range)| Encoded { bytes: &self.bytes[range.clone()], ..*row })
    }
}

/// Passes all rows to `take`, in their order.
pub async fn each_batch(
    loader: &Arc<Loader>,
    mut take: impl AsyncFnMut(Batch) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (loader, (to, mut batches)) = (loader.clone(), mpsc::channel(1));
    let encoding = on_thread(move || {
        let mut batch = Batch::default();
        loader.encode(&mut |row| {
            batch.push(row);
            if batch.is_full() && to.blocking_send(std::mem::take(&mut batch)).is_err() {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })?;
        // If the receiver is gone, it has reported its own failure.
        let _ = to.blocking_send(batch);
        Ok(())
    });
    let taking = async {
        while let Some(batch) = batches.recv().await {
            take(batch).await?;
        }
        Ok::<(), Failure>(())
    };
    tokio::try_join!(encoding, taking).map(drop)
}
