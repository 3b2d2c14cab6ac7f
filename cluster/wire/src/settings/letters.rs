//! The setting for durable dead letters.

use super::Setting;

pub const BYTES: Setting = Setting {
    name: "dead_letter_bytes",
    about: "How much memory the durable dead letters of one tenant may take for one device. Beyond that, clients' tells wait.",
    rule: "a number of bytes",
};

pub const BYTES_DEFAULT: u64 = 64 << 20;
