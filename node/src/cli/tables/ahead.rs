//! The producers that have sent messages since a backup, whose effects `cluster restore --type` undoes.
//!
//! They are not rewound: a producer may also have sent to other types, or to actors that the restore leaves as they are.

use std::ops::Range;

use ringhold_actor::id::TypeId;
use serde_json::{Value, json};

use crate::cli::output::{number, printable};
use crate::client::{Client, Code};
use crate::exit::Failure;
use crate::load::fingerprint::Fingerprint;
use ringhold_node::device::producers::Stored;

/// A producer that is ahead of a backup.
pub struct Ahead {
    name: String,
    /// The offsets that it has used, and that the backup may lack.
    offsets: Range<u64>,
    /// If it is known to load a file into the restored type, the rows that its next run will report as undone.
    undone: Option<Range<u64>>,
}

/// Finds the producers of the client's tenant that may have sent to this type since the backup.
pub async fn find(client: &Client, backed_up: &[Stored], type_id: TypeId) -> Result<Vec<Ahead>, Failure> {
    let listed = match client.producers().await {
        Err(error) if error.code() == Code::NoCheckpoints => Vec::new(),
        listed => listed?,
    };
    let mut ahead = Vec::new();
    for producer in listed {
        let now = client.producer_progress(&producer.name).await?;
        let file = Fingerprint::decode(&now.fingerprint).filter(|file| file.type_id.is_some());
        // A producer that was deleted and created again has other offsets.
        let is_same = |then: &&Stored| then.name == producer.name && now.created.is_none_or(|at| at == then.created);
        let (position, reached) = backed_up.iter().find(is_same).map_or((0, 0), |then| (then.position, then.reached));
        let end = now.reached.max(producer.position);
        let has_sent = end > reached || producer.position > position;
        if has_sent && file.as_ref().is_none_or(|file| file.type_id == Some(type_id)) {
            ahead.push(Ahead { name: producer.name, offsets: position..end, undone: file.map(|file| file.undone) });
        }
    }
    Ok(ahead)
}

/// Stops the running loads of files, and makes their next runs report the rows that the restore undoes.
pub async fn stop_loads(client: &Client, ahead: &[Ahead]) -> Result<(), Failure> {
    for Ahead { name, offsets, undone } in ahead {
        if undone.as_ref().is_none_or(|undone| undone.start <= offsets.start && offsets.end <= undone.end) {
            continue;
        }
        let mut producer = client.producer(name).await?;
        if let Some(mut fingerprint) = Fingerprint::decode(producer.fingerprint()) {
            let earlier = if fingerprint.undone.is_empty() { offsets.start } else { fingerprint.undone.start };
            fingerprint.undone = offsets.start.min(earlier)..producer.reached().await?;
            producer.flush_with(Some(fingerprint.encode())).await?;
        }
        producer.close().await?;
    }
    Ok(())
}

impl Ahead {
    pub fn note(&self) -> String {
        let next_run = if self.undone.is_some() { ". Its next load needs --after-restore" } else { "" };
        format!(
            "the producer `{}` is ahead of the backup: the restored actors may lack its messages from offset {} to {}, and it does \
             not send them again{next_run}\n",
            printable(&self.name),
            number(self.offsets.start),
            number(self.offsets.end - 1),
        )
    }

    pub fn to_json(&self) -> Value {
        json!({"name": self.name, "first_offset": self.offsets.start, "last_offset": self.offsets.end - 1})
    }
}
