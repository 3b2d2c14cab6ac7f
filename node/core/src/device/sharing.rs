//! Decides whether a device shares its GPU with other programs, by running a kernel that returns.
//!
//! The request is an environment variable, which device hosts inherit. So it works in the same way for the command line, for Python
//! and for an embedded node, whose [`Config`](crate::config::Config) cannot gain a field.

use std::ffi::OsStr;

/// The variable that makes all devices of a node share their GPUs.
pub const VARIABLE: &str = "RINGHOLD_SHARE_GPU";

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

/// Returns whether a device shares its GPU. The node has checked the variable at its start.
pub(super) fn is_wanted(has_watchdog: bool) -> bool {
    has_watchdog || is_requested() == Ok(true)
}

/// Returns the number of parts in a GPU's default memory budget. On a shared GPU, other programs get as much as a device.
pub(super) fn budget_parts(devices: u32, has_watchdog: bool) -> u32 {
    devices.max(1) + u32::from(is_wanted(has_watchdog))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_neither_yes_nor_no_is_refused() {
        let parsed = ["1", "true", "", "0", "false", "on"].map(|value| parse(value.as_ref()));
        assert_eq!(parsed, [Ok(true), Ok(true), Ok(false), Ok(false), Ok(false), Err("on".into())]);
    }
}
