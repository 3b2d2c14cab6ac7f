//! Decides whether a device shares its GPU with other programs, by running a [kernel that returns](relaunch).
//!
//! The request is an environment variable, which device hosts inherit. So it works in the same way for the command line, for Python
//! and for an embedded node, whose [`Config`](crate::config::Config) cannot gain a field.

use std::ffi::OsStr;

#[cfg(doc)]
use ringhold_kernels::ring_kernel::relaunch;

/// The variable that makes all devices of a node share their GPUs.
pub const VARIABLE: &str = "RINGHOLD_SHARE_GPU";

/// Follows the name of a backend in the status of a device that shares its GPU.
pub const MARK: &str = " (shared)";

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

/// Returns whether a device host runs the kernel that returns. Its node has checked the variable.
pub(super) fn is_wanted(has_watchdog: bool) -> bool {
    let is_wanted = has_watchdog || is_requested() == Ok(true);
    if is_wanted {
        let why = if has_watchdog { "the GPU drives a display".into() } else { format!("{VARIABLE} is set") };
        tracing::info!(
            "the device shares its GPU, because {why}: its kernel runs in short launches, and not while it is idle"
        );
    }
    is_wanted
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
