//! Reads a table: several devices at a time as their pages come, or all of them merged in order.

use std::collections::BinaryHeap;
use std::ops::Range;
use std::sync::Arc;

use ringhold_actor::actor::Actor;
use ringhold_actor::id::FullKey;
use ringhold_table::{Order, Received, Rows, Selection};
use ringhold_wire::wire::table::{Page, Part, Read};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::{ActorRow, DeviceReader, Snapshot, Table, TableError, typed};

/// How many devices are asked at a time.
const DEVICES_AT_ONCE: usize = 4;
/// The size of a batch of merged rows.
const MERGED_BYTES: usize = 256 << 10;

/// The rows of a table, a batch at a time.
pub struct Batches {
    snapshot: Snapshot,
    selection: Arc<Selection>,
    queue: mpsc::Receiver<Result<Item, TableError>>,
    /// The rest of the last page.
    received: Received,
    /// How many more rows may be returned.
    left: u64,
    matched: Option<u64>,
    /// Every later call returns this error, so that the table never appears complete.
    failed: Option<TableError>,
    _reading: JoinSet<()>,
}

enum Item {
    Rows(Vec<u8>),
    Matched(u64),
    End,
}

type Queue = mpsc::Sender<Result<Item, TableError>>;

/// The actors of a table, one at a time.
pub struct TypedRows<A: Actor> {
    batches: Batches,
    rows: std::vec::IntoIter<(FullKey, ActorRow<A>)>,
}

impl<A> Table<A> {
    /// Sorts the rows, such as by `balance desc, _name`, and then by key. Without it their order is not defined.
    pub fn sort(mut self, order: impl Into<String>) -> Self {
        self.order = Some(order.into());
        self
    }

    /// Limits the number of rows.
    pub fn limit(mut self, rows: u64) -> Self {
        self.limit = rows;
        self
    }

    /// Counts the actors that match, whatever the limit.
    ///
    /// # Errors
    /// If the query is wrong, or a node of the snapshot is gone.
    pub async fn count(&self) -> Result<u64, TableError> {
        self.checked()?;
        let count = |mut reader: DeviceReader| async move {
            let mut matched = 0;
            while let Some(page) = reader.page().await? {
                matched = page.matched;
            }
            Ok(matched)
        };
        let readers = self.readers(&Read::Count { snapshot: self.from.parts().1.id });
        Ok(each(readers, count).await?.into_iter().sum())
    }

    /// Begins to read the rows. [`Rows::columns`] turns a batch into columns.
    ///
    /// # Errors
    /// If the query is wrong.
    pub fn batches(&self) -> Result<Batches, TableError> {
        let selection = self.checked()?;
        let order = self.order.as_deref().map(|order| Order::parse(order, &self.schema.state)).transpose()?;
        let snapshot = self.from.parts().1.id;
        let readers = self.readers(&Read::Rows { snapshot, order: self.order.clone(), limit: self.limit });
        let ((to, queue), merged, mut reading) = (mpsc::channel(2), selection.clone(), JoinSet::new());
        reading.spawn(async move {
            let read = match order {
                Some(order) => merge(readers, order, &merged, &to).await,
                None => each(readers, |reader| pass_on(reader, to.clone())).await.map(drop),
            };
            let _ = to.send(read.map(|()| Item::End)).await;
        });
        let (snapshot, left) = (self.from.clone(), self.limit);
        Ok(Batches {
            snapshot,
            selection,
            queue,
            received: Received::default(),
            left,
            matched: None,
            failed: None,
            _reading: reading,
        })
    }

    fn readers(&self, read: &Read) -> Vec<DeviceReader> {
        let (client, about) = self.from.parts();
        about
            .devices
            .iter()
            .map(|(device, shards)| DeviceReader::new(client, device, shards.clone(), &self.query, read.clone()))
            .collect()
    }
}

impl<A: Actor> Table<A> {
    /// Begins to read the actors with their states, whatever the columns.
    ///
    /// # Errors
    /// If the query is wrong.
    pub fn rows(&self) -> Result<TypedRows<A>, TableError> {
        let mut whole = self.clone();
        whole.query.columns = None;
        Ok(TypedRows { batches: whole.batches()?, rows: Vec::new().into_iter() })
    }
}

impl Batches {
    /// Returns the columns of the rows.
    pub fn selection(&self) -> &Arc<Selection> {
        &self.selection
    }

    /// Returns how many actors match, whatever the limit. It is known for a sorted table, after the first [`Batches::next`].
    pub fn matched(&self) -> Option<u64> {
        self.matched
    }

    /// Returns the next rows, or `None` after the last.
    ///
    /// # Errors
    /// If a node of the snapshot is gone. The rows so far are then only a part of the table.
    pub async fn next(&mut self) -> Result<Option<Rows>, TableError> {
        while self.failed.is_none() {
            let client = self.snapshot.parts().0;
            if !self.received.is_empty() && self.left > 0 {
                let rows = client.take_rows(&mut self.received, &self.selection, self.left);
                let rows = rows.inspect_err(|error| self.failed = Some(error.clone()))?;
                self.left -= rows.len() as u64;
                if self.left == 0 {
                    self.queue.close();
                }
                return Ok(Some(rows));
            }
            match self.queue.recv().await {
                Some(Ok(Item::Rows(bytes))) if self.left > 0 => self.received = Received::new(bytes),
                Some(Ok(Item::Matched(matched))) => self.matched = Some(matched),
                Some(Err(error)) if self.left > 0 => self.failed = Some(error),
                None if self.left > 0 => self.failed = Some(crate::client::Error::Closed.into()),
                _ => {
                    self.left = 0;
                    self.queue.close();
                    return Ok(None);
                }
            }
        }
        self.failed.clone().map_or(Ok(None), Err)
    }
}

impl<A: Actor> TypedRows<A> {
    /// Returns the next actor, or `None` after the last.
    ///
    /// # Errors
    /// The same as for [`Batches::next`].
    pub async fn next(&mut self) -> Result<Option<ActorRow<A>>, TableError> {
        Ok(self.next_with_key().await?.map(|(_, row)| row))
    }

    /// Like [`TypedRows::next`], with the text of a `Text` or `Uuid` key.
    ///
    /// # Errors
    /// The same as for [`Batches::next`].
    pub async fn next_with_key(&mut self) -> Result<Option<(FullKey, ActorRow<A>)>, TableError> {
        if self.rows.len() == 0
            && let Some(rows) = self.batches.next().await?
        {
            let actors = typed::<A>(&rows).inspect_err(|error| self.batches.failed = Some(error.clone()))?;
            self.rows = (0..rows.len()).map(|at| rows.full_key(at)).zip(actors).collect::<Vec<_>>().into_iter();
        }
        Ok(self.rows.next())
    }

    /// Returns all of them.
    ///
    /// # Errors
    /// The same as for [`Batches::next`].
    pub async fn collect(mut self) -> Result<Vec<ActorRow<A>>, TableError> {
        let mut all = Vec::new();
        while let Some(row) = self.next().await? {
            all.push(row);
        }
        Ok(all)
    }
}

/// Runs `with` for each reader, a few at a time. The first error cancels the rest.
async fn each<T: Send + 'static, F: Future<Output = Result<T, TableError>> + Send + 'static>(
    readers: Vec<DeviceReader>,
    with: impl Fn(DeviceReader) -> F,
) -> Result<Vec<T>, TableError> {
    let (mut readers, mut done) = (readers.into_iter(), Vec::new());
    let mut running: JoinSet<_> = readers.by_ref().take(DEVICES_AT_ONCE).map(&with).collect();
    while let Some(ended) = running.join_next().await {
        done.push(ended.map_err(|_| crate::client::Error::Closed)??);
        if let Some(reader) = readers.next() {
            running.spawn(with(reader));
        }
    }
    Ok(done)
}

/// Returns the rows of a page of a table.
fn rows_in(page: Page) -> Option<Vec<u8>> {
    page.parts.into_iter().find_map(|part| if let Part::Rows(rows) = part { Some(rows) } else { None })
}

async fn pass_on(mut reader: DeviceReader, to: Queue) -> Result<(), TableError> {
    while let Some(page) = reader.page().await? {
        if let Some(rows) = rows_in(page) {
            to.send(Ok(Item::Rows(rows))).await.map_err(|_| crate::client::Error::Closed)?;
        }
    }
    Ok(())
}

/// The sorted entries of a device, each a sort key and a row. It is the greater the smaller its next entry is.
struct Sorted {
    reader: DeviceReader,
    order: Order,
    selection: Arc<Selection>,
    page: Vec<u8>,
    /// The place of the next entry in the page, and the size of its key.
    entry: Range<usize>,
    key_bytes: usize,
    matched: u64,
}

impl Sorted {
    /// Returns the next entry, which is empty if the page is used up.
    fn entry(&self) -> &[u8] {
        &self.page[self.entry.clone()]
    }

    /// Moves to the following entry of the page.
    fn advance(&mut self) -> Result<(), TableError> {
        let rest = &self.page[self.entry.end..];
        let key_bytes = self.order.key_bytes(rest);
        let row_bytes = key_bytes.and_then(|bytes| self.selection.sent_bytes(&rest[bytes..]));
        self.key_bytes = key_bytes.unwrap_or(0);
        if row_bytes.is_none() && !rest.is_empty() {
            return Err(self.reader.client.broken("rows of the table"));
        }
        self.entry = self.entry.end..self.entry.end + row_bytes.map_or(0, |bytes| self.key_bytes + bytes);
        Ok(())
    }

    /// Reads pages until there is a next entry, or no further page.
    async fn fill(&mut self) -> Result<(), TableError> {
        while self.entry().is_empty()
            && let Some(page) = self.reader.page().await?
        {
            (self.matched, self.page, self.entry) = (page.matched, rows_in(page).unwrap_or_default(), 0..0);
            self.advance()?;
        }
        Ok(())
    }
}

impl Ord for Sorted {
    fn cmp(&self, other: &Sorted) -> std::cmp::Ordering {
        other.entry().cmp(self.entry())
    }
}

impl PartialOrd for Sorted {
    fn partial_cmp(&self, other: &Sorted) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Sorted {
    fn eq(&self, other: &Sorted) -> bool {
        self.entry() == other.entry()
    }
}

impl Eq for Sorted {}

/// Merges the sorted rows of all devices.
async fn merge(
    readers: Vec<DeviceReader>,
    order: Order,
    selection: &Arc<Selection>,
    to: &Queue,
) -> Result<(), TableError> {
    let send = async |item| to.send(Ok(item)).await.map_err(|_| crate::client::Error::Closed);
    let begin = |reader| {
        let (order, selection) = (order.clone(), selection.clone());
        let mut sorted =
            Box::new(Sorted { reader, order, selection, page: Vec::new(), entry: 0..0, key_bytes: 0, matched: 0 });
        async move { sorted.fill().await.map(|()| sorted) }
    };
    let devices = each(readers, begin).await?;
    send(Item::Matched(devices.iter().map(|device| device.matched).sum())).await?;
    let mut devices: BinaryHeap<_> = devices.into_iter().filter(|device| !device.entry().is_empty()).collect();
    let mut rows = Vec::new();
    while let Some(mut first) = devices.pop() {
        rows.extend_from_slice(&first.entry()[first.key_bytes..]);
        first.advance()?;
        if rows.len() >= MERGED_BYTES || first.entry().is_empty() {
            send(Item::Rows(std::mem::take(&mut rows))).await?;
            first.fill().await?;
        }
        devices.extend((!first.entry().is_empty()).then_some(first));
    }
    Ok(())
}
