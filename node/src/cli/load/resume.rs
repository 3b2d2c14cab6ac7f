//! Continues a load through a named producer, unless the loaded part of the file has changed or a restore has undone rows.
//!
//! The file is compared before the producer is opened, because opening fences a load that is running.

use std::sync::Arc;

use ringhold_actor::schema::Schema;
use serde_json::json;

use super::report::with_details;
use crate::cli::output::{counted, printable};
use crate::cli::tables::waiting::on_thread;
use crate::client::{Client, Code, Producer, ProducerProgress};
use crate::exit::Failure;
use crate::load::fingerprint::{Fingerprint, Hashes};
use crate::load::loader::Loader;

/// A load with `--producer`.
pub struct Resume<'a> {
    client: &'a Client,
    name: &'a str,
    /// The user has accepted that a restore has undone rows.
    is_after_restore: bool,
    /// The state of the producer before this load.
    pub before: ProducerProgress,
}

/// A file that continues its producer's earlier loads.
pub struct Compared {
    loader: Arc<Loader>,
    schema: Schema,
    rows: u64,
    hashes: Hashes,
}

impl<'a> Resume<'a> {
    /// Reads the producer's state, and changes nothing.
    pub async fn read(client: &'a Client, name: &'a str, is_after_restore: bool) -> Result<Resume<'a>, Failure> {
        let before = client.producer_progress(name).await?;
        Ok(Resume { client, name, is_after_restore, before })
    }

    /// Checks that a file of `rows` rows may continue the earlier loads.
    pub async fn compare(&self, loader: Arc<Loader>, schema: Schema, rows: u64) -> Result<Compared, Failure> {
        let before = self.fingerprint();
        let compared = on_thread(move || {
            let hashes = Hashes::of(&loader, &schema, rows, &before)?;
            Ok(Compared { loader, schema, rows, hashes })
        });
        let compared = compared.await?;
        self.check(&compared)?;
        Ok(compared)
    }

    /// Opens the producer, and stores the file's fingerprint. Also returns whether earlier runs have sent any rows.
    pub async fn open(mut self, mut compared: Compared) -> Result<(Producer, bool), Failure> {
        let mut producer = self.client.producer(self.name).await?;
        // Another instance may have run until now.
        self.before.reached = producer.reached().await?;
        if self.before.fingerprint == producer.fingerprint() {
            self.check(&compared)?;
        } else {
            self.before.fingerprint = producer.fingerprint().to_vec();
            compared = self.compare(compared.loader, compared.schema, compared.rows).await?;
        }
        producer.flush_with(Some(compared.hashes.fingerprint().encode())).await?;
        Ok((producer, self.before.reached > 0))
    }

    fn fingerprint(&self) -> Fingerprint {
        Fingerprint::decode(&self.before.fingerprint).unwrap_or_default()
    }

    fn check(&self, Compared { loader, schema, hashes, .. }: &Compared) -> Result<(), Failure> {
        let before = self.fingerprint();
        let name = printable(self.name);
        let refused = format!("cannot continue to load {}, and nothing was sent", loader.input.name);
        if !hashes.continues(&before, self.before.reached) {
            let text = format!(
                "{refused}: the producer `{name}` has loaded up to {}, and the file no longer begins with the same messages. Use \
                 the original file and options. Another producer would send every row, so name one only for a file that has none \
                 of the loaded rows",
                counted(self.before.reached, "row")
            );
            let unfinished = "No line break ends the last line, so it was not compared: add --complete if it is whole";
            let hint = if loader.input.unfinished.is_some() { unfinished } else { "" };
            return Err(Failure::coded(Code::InvalidArgument, text).and(hint));
        }
        if before.undone.is_empty() || self.is_after_restore {
            return Ok(());
        }
        let (first, last) = (before.undone.start, before.undone.end - 1);
        let places = loader.places(&[first, last]);
        let at = |row| places.get(&row).map(|place| loader.input.describe(*place)).unwrap_or_default();
        let text = format!(
            "{refused}: actors of `{}` were restored from a backup that may lack {}, from {} to {}. The producer `{name}` has \
             loaded them, and does not send them again. Check their actors, and then add --after-restore to continue",
            schema.name,
            counted(last - first + 1, "row"),
            at(first),
            at(last),
        );
        Err(with_details(Failure::coded(Code::Conflict, text), json!({"undone_rows": [first + 1, last + 1]})))
    }
}
