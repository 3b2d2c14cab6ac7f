//! The setting for stored events.

use super::Setting;

pub const BYTES: Setting = Setting {
    name: "event_bytes",
    about: "How much memory the unacknowledged events of one tenant may take for one device. Beyond that, clients' messages to the \
            emitting types wait. Beyond twice that, the oldest events are dropped.",
    rule: "a number of bytes",
};

pub const BYTES_DEFAULT: u64 = 64 << 20;
