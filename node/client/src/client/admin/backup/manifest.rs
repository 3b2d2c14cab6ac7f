//! The manifest of a backup, `backup.json`.

use std::fmt;

use ringhold_backup::crc32;
use serde::{Deserialize, Serialize};

use crate::client::admin::{DeviceNumber, NodeNumber};
use crate::client::text::{bytes, counted, fine_span};

/// The version of the directory format that this build writes. It also reads the earlier ones.
pub const FORMAT: u32 = 2;

/// Surround the manifest's checksum, which is its last field and covers all bytes before it.
const CHECKSUM_START: &str = ",\n  \"crc32\": \"";
const CHECKSUM_END: &str = "\"\n}\n";

/// The manifest of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    /// See [`FORMAT`].
    pub format: u32,
    /// The cluster that was backed up.
    pub cluster: OfCluster,
    /// The release of the node that coordinated the backup.
    pub release: String,
    /// The time of the backup in UTC, by that node's clock.
    pub at: String,
    /// The same time, in microseconds since the Unix epoch.
    pub at_us: u64,
    /// The lowest hybrid logical timestamp of that time.
    pub hlc: u64,
    /// How long the backup paused commits.
    pub held_us: u64,
    /// The file with the cluster's agreed state.
    pub state: StateFile,
    /// The actor types of the cluster's nodes.
    pub types: Vec<OfType>,
    /// The devices, by number.
    pub devices: Vec<OfDevice>,
}

/// The identity of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfCluster {
    /// The cluster's name.
    pub name: String,
    /// A UUID.
    pub id: String,
}

/// The file with the cluster's agreed state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateFile {
    /// The file's name.
    pub file: String,
    /// The file's size.
    pub bytes: u64,
    /// The file's checksum, in hexadecimal.
    pub crc32: String,
}

/// An actor type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfType {
    /// The type's name.
    pub name: String,
    /// The hash of the type's layout, in hexadecimal.
    pub layout_hash: String,
}

/// A device, and its file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfDevice {
    /// The device's number in the cluster.
    pub number: DeviceNumber,
    /// The device's name on its node.
    pub name: String,
    /// `cpu`, `cuda` or `emulated`.
    pub kind: String,
    /// The node that ran the device.
    pub node: NodeNumber,
    /// The epoch of the device's checkpoint; `None` if it had no checkpoint.
    pub epoch: Option<u64>,
    /// When that checkpoint was taken, in microseconds since the Unix epoch.
    pub cut_at_us: Option<u64>,
    /// The device's shards, as half-open ranges.
    pub shards: Vec<[u32; 2]>,
    /// The file's name.
    pub file: String,
    /// The file's size.
    pub bytes: u64,
    /// The file's checksum, in hexadecimal.
    pub crc32: String,
}

/// Why a manifest cannot be parsed.
#[doc(hidden)]
#[derive(Debug)]
pub enum BadManifest {
    Damaged(String),
    /// The manifest has this other version of the format.
    Format(u64),
}

/// Formats a checksum as the manifest does.
#[doc(hidden)]
pub fn hex(crc32: u32) -> String {
    format!("{crc32:08x}")
}

impl Contents {
    /// Returns the size of the backup's files, without the manifest.
    pub fn bytes(&self) -> u64 {
        self.devices.iter().fold(self.state.bytes, |sum, device| sum.saturating_add(device.bytes))
    }

    /// Describes the backup, which is stored at `location`, in two lines.
    pub fn summary(&self, location: impl fmt::Display) -> String {
        format!(
            "{} of cluster `{}`, as it was at {} UTC, in {location}\n{}; devices committed nothing for {} of it",
            counted(self.devices.len() as u64, "device"),
            self.cluster.name,
            self.at,
            bytes(self.bytes()),
            fine_span(self.held_us * 1_000),
        )
    }

    pub(super) fn to_text(&self) -> String {
        let text = serde_json::to_string_pretty(self).expect("all keys are strings");
        let text = text.strip_suffix("\n}").expect("a struct is written as an object");
        format!("{text}{CHECKSUM_START}{}{CHECKSUM_END}", hex(crc32(text.as_bytes())))
    }

    #[doc(hidden)]
    pub fn parse(bytes: &[u8]) -> Result<Contents, BadManifest> {
        let damaged = |what: &str| BadManifest::Damaged(what.into());
        let text = str::from_utf8(bytes).map_err(|_| damaged("it is not text"))?;
        let parts = text.strip_suffix(CHECKSUM_END).and_then(|text| text.rsplit_once(CHECKSUM_START));
        let (covered, checksum) = parts.ok_or_else(|| damaged("it does not end with its checksum"))?;
        if hex(crc32(covered.as_bytes())) != checksum {
            return Err(damaged("its checksum does not match"));
        }
        // Check the version first, because another one may have other fields.
        let value: serde_json::Value = serde_json::from_str(text).map_err(|why| damaged(&why.to_string()))?;
        match value["format"].as_u64() {
            Some(format) if (1..=u64::from(FORMAT)).contains(&format) => {}
            found => return Err(BadManifest::Format(found.unwrap_or(0))),
        }
        serde_json::from_value(value).map_err(|why| damaged(&why.to_string()))
    }
}
