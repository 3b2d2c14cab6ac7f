//! Decides whether a device shares its GPU with other programs, by running a kernel that returns.
//!
//! A `[[devices]]` table asks for that with `share`, whose default is an environment variable. The node passes its decision to each
//! device host in the same variable.

use std::ffi::OsStr;

use crate::config::{Device, DeviceKind, Devices};

/// The variable that makes the devices of a node share their GPUs, unless they set `share`.
pub const VARIABLE: &str = "RINGHOLD_SHARE_GPU";

/// The configured devices, each with whether it asks for sharing.
#[derive(Clone, Debug, Default)]
pub struct Sharing(Vec<(Device, bool)>);

impl Sharing {
    /// Reads the tables and the variable. The node has checked the variable at its start.
    pub fn of(tables: &Devices) -> Sharing {
        let asks = |table: &Device| table.share.unwrap_or(is_requested() == Ok(true));
        Sharing(tables.0.iter().map(|table| (table.clone(), asks(table))).collect())
    }

    /// Returns whether a planned device is asked to share its GPU. The devices on one GPU share it if any of their tables says so.
    pub fn is_asked_of(&self, device: &Device) -> bool {
        let is_on_its_gpu = |table: &Device| table.kind == device.kind && table.gpu == device.gpu;
        let is_named = self.0.iter().any(|(table, _)| is_on_its_gpu(table));
        let applies = |table: &Device| if is_named { is_on_its_gpu(table) } else { table.kind == DeviceKind::Auto };
        self.0.iter().any(|(table, asks)| *asks && applies(table))
    }
}

/// Returns whether the variable asks for sharing. The error is its invalid value.
pub fn is_requested() -> Result<bool, String> {
    parse(&std::env::var_os(VARIABLE).unwrap_or_default())
}

fn parse(value: &OsStr) -> Result<bool, String> {
    match value.to_str() {
        Some("1" | "true") => Ok(true),
        Some("" | "0" | "false") => Ok(false),
        _ => Err(value.to_string_lossy().into_owned()),
    }
}

/// Returns whether the device of this device host shares its GPU.
pub(super) fn is_wanted(has_watchdog: bool) -> bool {
    has_watchdog || is_requested() == Ok(true)
}

/// Returns the number of parts in a GPU's default memory budget. On a shared GPU, other programs get as much as a device.
pub(super) fn budget_parts(devices: u32, is_shared: bool) -> u32 {
    devices.max(1) + u32::from(is_shared)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_neither_yes_nor_no_is_refused() {
        let parsed = ["1", "true", "", "0", "false", "on"].map(|value| parse(value.as_ref()));
        assert_eq!(parsed, [Ok(true), Ok(true), Ok(false), Ok(false), Ok(false), Err("on".into())]);
    }

    #[test]
    fn a_gpu_follows_the_tables_that_name_it_and_otherwise_the_automatic_ones() {
        let on = |gpu| Device { kind: DeviceKind::Cuda, gpu, ..Device::default() };
        let sharing = Sharing(vec![(Device::default(), true), (on(1), false), (on(2), false), (on(2), true)]);
        assert_eq!([0, 1, 2].map(|gpu| sharing.is_asked_of(&on(gpu))), [true, false, true]);
    }
}
