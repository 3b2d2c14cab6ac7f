//! Lanes between devices, on one node or several. They carry the messages that actors of committed types send to actors
//! on other devices.
//!
//! A device is identified by the number that its cluster assigned to it, which stays the same wherever the device runs.
//! On a node without a cluster, a device is identified by its index. (Checkpoints from builds that had no lanes between
//! nodes always use indexes.)

use std::collections::{BTreeMap, VecDeque};

use ringhold_actor::message::{HEADER_BYTES, Header, append, split_first};
use ringhold_cluster::failpoint;

use super::{Mark, NotWhole, record, u64_at};
use crate::runtime::failpoint::Failpoint;

/// A message from one device to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Away {
    /// The destination device.
    pub device: u16,
    /// The sequence number among the messages from the source to the destination device, starting at 1.
    pub number: u64,
    pub header: Header,
    pub payload: Vec<u8>,
}

/// A device's lanes to and from all other devices.
#[derive(Default)]
pub struct DeviceLanes {
    peers: BTreeMap<u16, Peer>,
    bytes: usize,
}

#[derive(Default)]
struct Peer {
    /// The last number assigned to a message for the peer, among the messages in a durable checkpoint.
    sent: u64,
    /// The last number that was assigned; ahead of `sent` while a checkpoint is in progress.
    given: u64,
    /// Messages to the peer that are not known to be in any of its checkpoints.
    kept: VecDeque<Away>,
    /// The number of retained messages in the last durable checkpoint, including any that have been dropped since; and
    /// the number in the checkpoint that is being closed.
    in_checkpoint: usize,
    closing: usize,
    /// The mark for messages from the peer to this device.
    mark: Mark,
}

fn bytes_of(away: &Away) -> usize {
    HEADER_BYTES + away.payload.len()
}

impl DeviceLanes {
    /// Returns the size of the retained messages, in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Numbers the next message for a device, for the checkpoint that is being closed.
    pub fn number(&mut self, device: u16, header: Header, payload: Vec<u8>) -> Away {
        let peer = self.peers.entry(device).or_default();
        peer.given += 1;
        Away { device, number: peer.given, header, payload }
    }

    /// Notes the current mark of each other device, for the checkpoint in progress.
    pub fn note(&mut self) {
        self.peers.values_mut().for_each(|peer| _ = peer.mark.close());
    }

    /// Writes the records for a checkpoint of the [noted](DeviceLanes::note) moment, including the messages that were
    /// numbered for that checkpoint.
    pub fn close<'a>(&mut self, numbered: impl Iterator<Item = &'a Away>, mut record: impl FnMut(u8, &[u8])) {
        let mut body = Vec::new();
        for (device, peer) in &mut self.peers {
            body.clear();
            body.extend(u64::from(*device).to_le_bytes());
            [peer.given, peer.mark.closing.unwrap_or(0)].iter().for_each(|word| body.extend(word.to_le_bytes()));
            record(record::DEVICE, &body);
            peer.kept.iter().for_each(|away| push_away(away, &mut body, &mut record));
            peer.closing = peer.kept.len();
        }
        for away in numbered {
            self.peers.entry(away.device).or_default().closing += 1;
            push_away(away, &mut body, &mut record);
        }
    }

    /// Records that the checkpoint with these messages is durable: they are retained from now on.
    pub fn commit<'a>(&mut self, numbered: impl Iterator<Item = &'a Away>) {
        numbered.for_each(|away| self.keep(away.clone()));
        for peer in self.peers.values_mut() {
            (peer.sent, peer.in_checkpoint) = (peer.given, peer.closing);
            peer.mark.commit();
        }
    }

    /// Records that the checkpoint failed: the numbers assigned for it will be assigned again.
    pub fn give_back(&mut self) {
        for peer in self.peers.values_mut() {
            peer.given = peer.sent;
            peer.mark.give_back();
        }
    }

    fn keep(&mut self, away: Away) {
        self.bytes += bytes_of(&away);
        self.peers.entry(away.device).or_default().kept.push_back(away);
    }

    /// Returns the retained messages for a device after this number, in order.
    pub fn kept_after(&self, device: u16, number: u64) -> impl Iterator<Item = &Away> {
        let kept = self.peers.get(&device).into_iter().flat_map(|peer| &peer.kept);
        kept.filter(move |away| away.number > number)
    }

    /// Returns the number of messages that may be resent to a device, by this host or by one that starts from the last
    /// checkpoint.
    pub fn keeps_for(&self, device: u16) -> usize {
        self.peers.get(&device).map_or(0, |peer| peer.kept.len().max(peer.in_checkpoint))
    }

    /// Drops the retained messages up to `number`, which the device has stored in a durable checkpoint.
    pub fn cover(&mut self, device: u16, number: u64) {
        let Some(peer) = self.peers.get_mut(&device) else { return };
        while let Some(away) = peer.kept.pop_front_if(|away| away.number <= number) {
            self.bytes -= bytes_of(&away);
        }
    }

    /// Records a message from another device as accepted. Returns `false` for a duplicate.
    pub fn takes(&mut self, device: u16, number: u64) -> bool {
        let mut is_new = self.peers.entry(device).or_default().mark.takes(number);
        failpoint!(Failpoint::TakesTwiceFromDevices => is_new = true);
        is_new
    }

    /// Returns the number up to which messages from a device are in a durable checkpoint.
    pub fn covered(&self, device: u16) -> u64 {
        self.peers.get(&device).map_or(0, |peer| peer.mark.covered)
    }

    /// Restores a record of a checkpoint. If the record is a message, returns it for resending. Fails if the record is
    /// truncated or does not match `kind`.
    pub fn take_up(&mut self, kind: u8, body: &[u8]) -> Result<Option<Away>, NotWhole> {
        self.read(kind, body).ok_or(NotWhole)
    }

    fn read(&mut self, kind: u8, body: &[u8]) -> Option<Option<Away>> {
        let device = u16::try_from(u64_at(body, 0)?).ok()?;
        let number = u64_at(body, 8)?;
        match kind {
            record::DEVICE => {
                let peer = self.peers.entry(device).or_default();
                (peer.sent, peer.given) = (number, number);
                peer.mark = Mark::durable(u64_at(body, 16)?);
            }
            record::AWAY => {
                let (header, payload, _) = split_first(&body[16..])?;
                let away = Away { device, number, header, payload: payload.to_vec() };
                self.keep(away.clone());
                self.peers.entry(device).or_default().in_checkpoint += 1;
                return Some(Some(away));
            }
            _ => return None,
        }
        Some(None)
    }

    /// Records the last number that another device has accepted from this one, so that numbers which it would drop as
    /// duplicates are not assigned again. The other device's checkpoint may be newer than this device's, if this
    /// device's last checkpoint was damaged.
    pub fn skip(&mut self, device: u16, taken: u64) {
        if taken > 0 {
            let peer = self.peers.entry(device).or_default();
            peer.sent = peer.sent.max(taken);
            peer.given = peer.given.max(taken);
        }
    }

    /// Returns the sum of the last numbers accepted from each device.
    pub fn taken_from_all(&self) -> u64 {
        self.peers.values().map(|peer| peer.mark.taken).sum()
    }

    /// Returns the last number accepted from a device.
    pub fn taken(&self, device: u16) -> u64 {
        self.peers.get(&device).map_or(0, |peer| peer.mark.taken)
    }
}

fn push_away(away: &Away, body: &mut Vec<u8>, record: &mut impl FnMut(u8, &[u8])) {
    body.clear();
    body.extend(u64::from(away.device).to_le_bytes());
    body.extend(away.number.to_le_bytes());
    append(body, &away.header, &away.payload);
    record(record::AWAY, body);
}
