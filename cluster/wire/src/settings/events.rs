//! The settings for stored events.

use super::Setting;
use crate::time::span_ms;

pub const BYTES: Setting = Setting {
    name: "event_bytes",
    about: "How much memory the unacknowledged events of one tenant may take for one device. Beyond that, clients' messages to the \
            emitting types wait. Beyond twice that, the oldest events are dropped.",
    rule: "a number of bytes",
};

pub const RETENTION: Setting = Setting {
    name: "event_retention",
    about: "How long an event is stored for a consumer that does not acknowledge it. Older events are dropped.",
    rule: "a time of at least 1s, or `unlimited`",
};

pub const BYTES_DEFAULT: u64 = 64 << 20;
/// The default of [`RETENTION`], and the milliseconds that stand for it.
pub const UNLIMITED: &str = "unlimited";
pub const UNLIMITED_MS: u64 = u64::MAX;

/// Returns bytes or milliseconds, if `name` is one of these settings and accepts the value.
pub fn parse(name: &str, value: &str) -> Option<u64> {
    match name {
        _ if name == BYTES.name => value.parse().ok(),
        _ if name == RETENTION.name && value == UNLIMITED => Some(UNLIMITED_MS),
        _ if name == RETENTION.name => span_ms(value).filter(|ms| *ms >= 1_000),
        _ => None,
    }
}
