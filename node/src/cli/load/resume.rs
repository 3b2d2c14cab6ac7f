//! Continues a load through a named producer, unless the loaded part of the file has changed.
//!
//! The cluster drops rows by their numbers, so it cannot notice a change. Before any row is sent, the producer therefore stores a
//! fingerprint: the number of rows, and the hashes of the messages up to each of 256 evenly spaced rows, 8 little-endian bytes each.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use ring::digest::{Context, SHA256};
use ringhold_kernels::id::TypeId;

use super::loader::Loader;
use crate::cli::exit::Failure;
use crate::cli::output::{counted, printable};
use crate::cli::tables::waiting::on_thread;
use crate::client::{Client, Code, Producer};

const PARTS_MAX: u64 = 256;

/// Opens the producer for a checked file of `total` rows. Also returns whether earlier runs have sent any rows.
pub async fn open(
    client: &Client,
    name: &str,
    loader: &Arc<Loader>,
    type_id: TypeId,
    total: u64,
) -> Result<(Producer, bool), Failure> {
    let mut producer = client.producer(name).await?;
    let reached = producer.reached().await?;
    let (shared, before) = (loader.clone(), producer.fingerprint().to_vec());
    let fingerprint = on_thread(move || fingerprint(&shared, type_id, total, &before, reached)).await?;
    let Some(fingerprint) = fingerprint else {
        let (file, name, rows) = (&loader.input.name, printable(name), counted(reached, "row"));
        let text = format!(
            "cannot continue to load {file}, and nothing was sent: the producer `{name}` has loaded up to {rows}, and the file \
             no longer begins with the same messages. Use the original file and options, or another name for a new load"
        );
        return Err(Failure::coded(Code::InvalidArgument, text));
    };
    producer.flush_with(Some(fingerprint)).await?;
    Ok((producer, reached > 0))
}

/// Returns the file's fingerprint, or `None` if its first `reached` rows may differ from those that `before` describes.
pub(super) fn fingerprint(
    loader: &Loader,
    type_id: TypeId,
    total: u64,
    before: &[u8],
    reached: u64,
) -> Result<Option<Vec<u8>>, Failure> {
    let mut words = before.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word));
    let expected = ends(words.next().unwrap_or(0)).zip(words).find(|(end, _)| *end >= reached);
    let mut hashes: BTreeMap<u64, Option<u64>> =
        ends(total).chain(expected.map(|(end, _)| end)).map(|end| (end, None)).collect();
    let (mut context, mut rows) = (Context::new(&SHA256), 0);
    context.update(&type_id.0.to_le_bytes());
    loader.encode(&mut |row| {
        context.update(&row.key.0.to_le_bytes());
        context.update(&row.bytes);
        rows += 1;
        if let Some(hash) = hashes.get_mut(&rows) {
            *hash = context.clone().finish().as_ref().first_chunk().copied().map(u64::from_le_bytes);
        }
        ControlFlow::Continue(())
    })?;
    let is_same = reached == 0 || expected.is_some_and(|(end, hash)| hashes[&end] == Some(hash));
    let words = std::iter::once(total).chain(ends(total).filter_map(|end| hashes[&end]));
    Ok(is_same.then(|| words.flat_map(u64::to_le_bytes).collect()))
}

/// Returns the number of rows at the end of each part.
fn ends(total: u64) -> impl Iterator<Item = u64> {
    let part = total.div_ceil(PARTS_MAX).max(1);
    (1..=total.div_ceil(part)).map(move |index| index.saturating_mul(part).min(total))
}
