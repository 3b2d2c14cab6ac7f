//! The encoding of the state in snapshots, log entries and backups.
//!
//! Up to version 6, most of the state was stored in the map of used join tokens, under keys that no serial number has. Such a state
//! is converted when it is read. It begins with the tag of an `Option`, 0 or 1, so the present encoding begins with a 2.

use std::collections::BTreeMap;

use ringhold_wire::wire;
use ringhold_wire::wire::admin::TokenRecord;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::program::keep_meaning;
use super::tenants::Tombstone;
use super::{
    AcceptedLoss, Cluster, Device, DeviceNumber, Member, NodeNumber, Quota, Rebalance, Settings, Shard, State,
    SwitchStep, Tenant, VERSION, VERSION_MIN, placement,
};

/// Why bytes cannot be read as a state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    #[error(
        "the cluster's state has version {0}, and this build of Ringhold reads {VERSION_MIN} to {VERSION}: use the \
         release that wrote it"
    )]
    OtherVersion(u16),
    #[error("cannot read the cluster's state: {0}")]
    Bad(String),
}

impl State {
    /// Encodes the version, then the state.
    ///
    /// # Errors
    /// If the state exceeds the size limit for messages between nodes.
    pub fn to_bytes(&self) -> Result<Vec<u8>, wire::ControlError> {
        let mut bytes = wire::encode(self)?;
        // Replaces the length, which is not needed.
        bytes.splice(..4, VERSION.to_le_bytes());
        Ok(bytes)
    }

    /// Decodes the output of `to_bytes`.
    ///
    /// # Errors
    /// If the bytes are not a valid state, or have a version that this build does not support.
    pub fn from_bytes(bytes: &[u8]) -> Result<State, Unreadable> {
        let (version, bytes) = bytes.split_first_chunk().ok_or_else(|| Unreadable::Bad("it is empty".into()))?;
        let state: State = match u16::from_le_bytes(*version) {
            VERSION_MIN..=VERSION => wire::decode(bytes).map_err(|e| Unreadable::Bad(e.to_string()))?,
            other => return Err(Unreadable::OtherVersion(other)),
        };
        state.check().map_err(|why| Unreadable::Bad(why.into()))?;
        Ok(state)
    }

    /// Checks the invariants that a cluster founded from this state relies on.
    fn check(&self) -> Result<(), &'static str> {
        if self.shards.iter().filter_map(|shard| shard.owner).any(|owner| !self.devices.contains_key(&owner)) {
            return Err("a shard belongs to an unknown device");
        }
        if self.devices.keys().any(|device| *device >= self.next_device) {
            return Err("a device has a number that was never assigned");
        }
        if self.settings.min_copies == 0 || self.settings.replication_factor == 0 {
            return Err("a setting asks for no copies");
        }
        let of_devices = self.devices.values().flat_map(|device| [device.term, device.changes]);
        if self.shards.iter().map(|shard| shard.term).chain(of_devices).any(|count| count > u64::MAX / 2) {
            return Err("a term is out of range");
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
enum Stored<S> {
    #[serde(skip_serializing)]
    OldUnfounded(OldState),
    #[serde(skip_serializing)]
    Old(Cluster, OldState),
    Typed(S),
}

/// The fields of a state, without the tag.
struct Fields<S>(S);

impl Serialize for Fields<&State> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        State::serialize(self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for Fields<State> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        State::deserialize(deserializer).map(Fields)
    }
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Stored::Typed(Fields(self)).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for State {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<State, D::Error> {
        match Stored::deserialize(deserializer)? {
            Stored::OldUnfounded(old) => old.convert(None).map_err(Error::custom),
            Stored::Old(cluster, old) => old.convert(Some(cluster)).map_err(Error::custom),
            Stored::Typed(Fields(state)) => Ok(state),
        }
    }
}

/// A state of the versions 1 to 6, after its first field.
#[derive(Deserialize)]
struct OldState {
    nodes: BTreeMap<NodeNumber, Member>,
    devices: BTreeMap<DeviceNumber, Device>,
    shards: Vec<Shard>,
    voters_max: u32,
    replication_factor: u32,
    placement: placement::Settings,
    tokens: BTreeMap<Vec<u8>, u64>,
    given_up: BTreeMap<NodeNumber, u64>,
    last_node: NodeNumber,
    next_device: DeviceNumber,
}

// The first bytes of the keys that are no join tokens. Serial numbers are positive (RFC 5280 §4.1.2.2).
const LOSS: u8 = 0xfc;
const OTHER: u8 = 0xfd;
const TENANT: u8 = 0xfe;
const REVOKED: u8 = 0xff;

impl OldState {
    fn convert(self, cluster: Option<Cluster>) -> Result<State, String> {
        let OldState { nodes, devices, shards, voters_max, replication_factor, placement, given_up, .. } = self;
        let settings = Settings { voters_max, replication_factor, placement, ..Settings::default() };
        let mut state = State {
            cluster,
            nodes,
            devices,
            shards,
            settings,
            given_up,
            last_node: self.last_node,
            next_device: self.next_device,
            copies_reached: 1,
            ..State::default()
        };
        // The keys are in order, so a tenant's name precedes its quota, and a revision precedes its text.
        for (key, value) in self.tokens {
            let converted = match &key[..] {
                [LOSS, ..] => old_loss(&key).map(|loss| _ = state.losses.insert(loss)),
                [OTHER, kind, rest @ ..] => convert_other(&mut state, *kind, rest, value),
                [TENANT, number, field, name @ ..] => convert_tenant(&mut state, *number, *field, name, value),
                [REVOKED, serial @ ..] => Some(_ = state.revoked.insert(serial.into(), value)),
                [OTHER | TENANT, ..] => None,
                serial => Some(_ = state.used_tokens.insert(serial.into(), value)),
            };
            converted
                .ok_or_else(|| format!("the entry that begins with {:02x?} is damaged", &key[..key.len().min(10)]))?;
        }
        Ok(state)
    }
}

/// Reads a loss that was recorded as a used token with this serial number.
pub(super) fn old_loss(serial: &[u8]) -> Option<AcceptedLoss> {
    let (device, at_s) = serial.strip_prefix(&[LOSS])?.split_first_chunk()?;
    Some(AcceptedLoss { device: u16::from_be_bytes(*device), at_s: u64::from_be_bytes(at_s.try_into().ok()?) })
}

fn convert_tenant(state: &mut State, number: u8, field: u8, name: &[u8], value: u64) -> Option<()> {
    let name = str::from_utf8(name).ok()?.to_owned();
    match field {
        0 => _ = state.tenants.insert(number, Tenant { number, name, quota: Quota::default() }),
        1 => state.tenants.get_mut(&number)?.quota.actors = Some(value),
        2 => state.tenants.get_mut(&number)?.quota.memory_bytes = Some(value),
        3 => state.tenants.get_mut(&number)?.quota.messages_per_s = Some(value),
        4 => _ = state.removed_tenants.insert(number, Tombstone { name, removed_us: 0 }),
        _ => return None,
    }
    Some(())
}

fn convert_other(state: &mut State, kind: u8, rest: &[u8], value: u64) -> Option<()> {
    let settings = &mut state.settings;
    match kind {
        0 => settings.rebalance = Rebalance::Auto,
        1 => settings.min_copies = value.try_into().ok()?,
        2 => state.copies_reached = value.try_into().ok()?,
        3 => settings.idempotency_retention_ms = value,
        4 => settings.idempotency_bytes = value,
        5 => settings.dead_letter_bytes = value,
        6 => settings.deploy = true,
        16 => state.backups.last_good_us = Some(value),
        17 => state.backups.claim = Some((value.try_into().ok()?, 0)),
        18 => state.backups.claim.as_mut()?.1 = value,
        32 => {
            let record: TokenRecord = decoded(rest)?;
            state.access_tokens.insert(record.serial.clone(), record);
        }
        64 => settings.event_bytes = value,
        65 => state.consumers_version = value,
        67 => settings.event_retention_ms = Some(value).filter(|ms| *ms != u64::MAX),
        _ => {
            let (number, content) = rest.split_first_chunk()?;
            convert_numbered(state, kind, u64::from_be_bytes(*number), content, value)?;
        }
    }
    Some(())
}

/// `number` is that of a revision or a node, a layout hash, or the id of a consumer.
fn convert_numbered(state: &mut State, kind: u8, number: u64, content: &[u8], value: u64) -> Option<()> {
    let program = &mut state.program;
    let short = |number: u64| u32::try_from(number).ok();
    let steps = [SwitchStep::Serving, SwitchStep::Holding, SwitchStep::Stopped, SwitchStep::Dead];
    match kind {
        48 => _ = program.revisions.insert(short(number)?, (decoded(content)?, Default::default())),
        49 => {
            let (revision, text) = program.revisions.get_mut(&short(number)?)?;
            *text = content.to_vec().into();
            keep_meaning(revision, text);
        }
        50 => _ = program.schemas.insert(number, (short(value)?, content.to_vec().into())),
        51 => _ = program.runs.insert(short(number)?, short(value)?),
        52 => program.deployed = Some((short(number)?, decoded(content)?)),
        53 => _ = program.switch.insert(short(number)?, *steps.get(short(value)? as usize)?),
        54 => program.lineage = Some((short(number)?, content.to_vec().into())),
        66 => _ = state.consumers.insert(number, decoded(content)?),
        _ => return None,
    }
    Some(())
}

fn decoded<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    wire::decode(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encodes a state of version 6 with these entries among its tokens.
    fn old(entries: &[(&[u8], u64)]) -> Vec<u8> {
        let tokens: BTreeMap<&[u8], u64> = entries.iter().copied().collect();
        let cluster = Some(Cluster { id: [7; 16], name: "old".into() });
        let settings = (3u32, 1u32, placement::Settings::default());
        let (no_nodes, no_devices, no_shards, none_dead) = (0u8, 0u8, 0u8, 0u8);
        let state = (cluster, no_nodes, no_devices, no_shards, settings, tokens, none_dead, 4u32, 5u16);
        [&6u16.to_le_bytes(), &wire::encode(&state).unwrap()[4..]].concat()
    }

    #[test]
    fn the_entries_of_an_old_state_become_fields() {
        let state = State::from_bytes(&old(&[
            (&[1, 2], 90),
            (&[LOSS, 0, 3, 0, 0, 0, 0, 0, 0, 0, 8], 1),
            (&[OTHER, 0], 0),
            (&[OTHER, 1], 2),
            (&[OTHER, 3], 60_000),
            (&[OTHER, 4], 14),
            (&[OTHER, 5], 15),
            (&[OTHER, 16], 16),
            (&[OTHER, 17], 2),
            (&[OTHER, 18], 18),
            (&[OTHER, 53, 0, 0, 0, 0, 0, 0, 0, 2], 1),
            (&[OTHER, 64], 64),
            (&[OTHER, 65], 65),
            (&[OTHER, 67], u64::MAX),
            (&[TENANT, 1, 0, b'a'], 0),
            (&[TENANT, 1, 2], 12),
            (&[TENANT, 2, 4, b'b'], 0),
            (&[REVOKED, 9], 99),
        ]))
        .unwrap();
        let settings = Settings {
            voters_max: 3,
            replication_factor: 1,
            min_copies: 2,
            idempotency_retention_ms: 60_000,
            idempotency_bytes: 14,
            dead_letter_bytes: 15,
            event_bytes: 64,
            rebalance: Rebalance::Auto,
            ..Settings::default()
        };
        assert_eq!((&state.settings, state.next_node(), state.consumers_version()), (&settings, 5, 65));
        assert_eq!((state.last_backup_us(), state.backups.claim), (Some(16), Some((2, 18))));
        assert_eq!(state.switch_step(2), Some(SwitchStep::Holding));
        let quota = Quota { memory_bytes: Some(12), ..Quota::default() };
        assert_eq!(state.tenants(), [Tenant { number: 1, name: "a".into(), quota }]);
        assert_eq!(state.removed_tenants, [(2, Tombstone { name: "b".into(), removed_us: 0 })].into());
        assert_eq!((&state.used_tokens, &state.revoked), (&[(vec![1, 2], 90)].into(), &[(vec![9], 99)].into()));
        assert!(state.accepted_losses().eq([AcceptedLoss { device: 3, at_s: 8 }]));
        assert_eq!(State::from_bytes(&state.to_bytes().unwrap()), Ok(state));
    }

    #[test]
    fn an_entry_that_cannot_be_decoded_is_an_error() {
        let consumer = [OTHER, 66, 0, 0, 0, 0, 0, 0, 0, 1, 0xff];
        for key in [&consumer[..], &[OTHER, 32, 0xff], &[OTHER, 200], &[TENANT, 1, 1], &[LOSS, 1]] {
            let why = State::from_bytes(&old(&[(key, 0)])).unwrap_err().to_string();
            assert!(why.contains("is damaged"), "{why}");
        }
    }
}
