//! The settings for idempotency keys.

use super::Setting;
use crate::time::span_ms;

pub const RETENTION: Setting = Setting {
    name: "idempotency_retention",
    about: "How long an idempotency key is remembered after its outcome. A change also applies to the keys that are stored.",
    rule: "a time from 1s to 365d",
};

pub const BYTES: Setting = Setting {
    name: "idempotency_bytes",
    about: "How much memory the idempotency keys of one tenant may take for one device. Beyond that, new keys are refused.",
    rule: "a number of bytes",
};

pub const RETENTION_MS_DEFAULT: u64 = 24 * 3_600_000;
pub const BYTES_DEFAULT: u64 = 256 << 20;

/// Returns milliseconds or bytes, if `name` is one of these settings and accepts the value.
pub fn parse(name: &str, value: &str) -> Option<u64> {
    match name {
        _ if name == RETENTION.name => span_ms(value).filter(|ms| (1_000..=365 * 86_400_000).contains(ms)),
        _ if name == BYTES.name => value.parse().ok(),
        _ => None,
    }
}
