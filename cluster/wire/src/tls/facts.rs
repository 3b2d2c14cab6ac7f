//! The fields of a certificate that the TLS library does not expose.

use rcgen::date_time_ymd;

/// Identity and validity of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The serial number, unique within its authority.
    pub serial: Vec<u8>,
    /// The first second of its validity, since the Unix epoch; 0 if that is before the epoch.
    pub not_before_s: u64,
    /// The last second of its validity, since the Unix epoch.
    pub not_after_s: u64,
    /// The common name; empty if there is none.
    pub subject: String,
}

// Tags of DER (X.690 §8).
const INTEGER: u8 = 0x02;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const OBJECT_IDENTIFIER: u8 = 0x06;
/// 2.5.4.3 (RFC 5280 appendix A.1).
const COMMON_NAME: [u8; 3] = [0x55, 0x04, 0x03];

impl Facts {
    /// Reads these fields from a certificate in DER (RFC 5280 §4.1). Returns `None` if the bytes are not a certificate.
    pub fn of(certificate: &[u8]) -> Option<Facts> {
        let (certificate, _) = take(certificate, SEQUENCE)?;
        let (signed, _) = take(certificate, SEQUENCE)?;
        let (_, rest) = take(signed, VERSION)?;
        let (serial, rest) = take(rest, INTEGER)?;
        let (_algorithm, rest) = take(rest, SEQUENCE)?;
        let (_issuer, rest) = take(rest, SEQUENCE)?;
        let (validity, rest) = take(rest, SEQUENCE)?;
        let (subject, _) = take(rest, SEQUENCE)?;
        let (before_tag, not_before, rest) = element(validity)?;
        let (tag, not_after, _) = element(rest)?;
        Some(Facts {
            serial: serial.into(),
            not_before_s: seconds(before_tag, not_before).unwrap_or(0),
            not_after_s: seconds(tag, not_after)?,
            subject: common_name(subject).unwrap_or_default(),
        })
    }

    /// Returns the serial number without leading zeros.
    pub fn serial_number(&self) -> &[u8] {
        let zeros = self.serial.iter().take_while(|byte| **byte == 0).count();
        &self.serial[zeros..]
    }
}

/// Returns the first common name in a distinguished name, which is a sequence of sets of pairs.
fn common_name(mut names: &[u8]) -> Option<String> {
    while let Some((_set, of_it, rest)) = element(names) {
        let (pair, _) = take(of_it, SEQUENCE)?;
        let (kind, value) = take(pair, OBJECT_IDENTIFIER)?;
        if kind == COMMON_NAME {
            let (_string, text, _) = element(value)?;
            return Some(String::from_utf8_lossy(text).into_owned());
        }
        names = rest;
    }
    None
}

/// Reads an element with this tag. Returns its content and the bytes after it.
fn take(bytes: &[u8], expected: u8) -> Option<(&[u8], &[u8])> {
    let (tag, content, rest) = element(bytes)?;
    (tag == expected).then_some((content, rest))
}

/// Reads the first element. Returns its tag, its content and the bytes after it.
fn element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[tag, short], rest) = bytes.split_first_chunk()?;
    let (len, rest) = match short {
        0..=0x7f => (usize::from(short), rest),
        0x81..=0x84 => {
            let (long, rest) = rest.split_at_checked(usize::from(short - 0x80))?;
            (long.iter().fold(0, |len, byte| len << 8 | usize::from(*byte)), rest)
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(len)?;
    Some((tag, content, rest))
}

/// Parses `YYMMDDhhmmssZ`, or the same with a four-digit year, into seconds since the Unix epoch.
fn seconds(tag: u8, time: &[u8]) -> Option<u64> {
    let two = |at: usize| -> Option<u64> {
        let digits = time.get(at..at + 2)?;
        digits.iter().try_fold(0, |n, digit| digit.is_ascii_digit().then(|| n * 10 + u64::from(digit - b'0')))
    };
    let (year, at) = match tag {
        // RFC 5280 §4.1.2.5.1.
        UTC_TIME => (two(0)? + if two(0)? < 50 { 2000 } else { 1900 }, 2),
        GENERALIZED_TIME => (two(0)? * 100 + two(2)?, 4),
        _ => return None,
    };
    let (month, day) = (two(at)?, two(at + 2)?);
    let (hour, minute, second) = (two(at + 4)?, two(at + 6)?, two(at + 8)?);
    let is_date = (1..=12).contains(&month) && (1..=days(year, month)).contains(&day);
    if !is_date || hour > 23 || minute > 59 || second > 59 || time.get(at + 10..) != Some(b"Z") {
        return None;
    }
    let time = (day - 1) * 86_400 + hour * 3_600 + minute * 60 + second;
    // Added as a number, because the calendar type panics past its last date.
    date_time_ymd(year as i32, month as u8, 1).unix_timestamp().checked_add_unsigned(time)?.try_into().ok()
}

/// Returns the number of days in a month.
fn days(year: u64, month: u64) -> u64 {
    match month {
        2 if year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400)) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::{Network, RealNetwork};
    use crate::tls::{Authority, Role, pem_certificates};

    #[test]
    fn times_are_read_to_the_second() {
        assert_eq!(seconds(UTC_TIME, b"700101000000Z"), Some(0));
        assert_eq!(seconds(UTC_TIME, b"260228235959Z"), Some(1_772_323_199));
        assert_eq!(seconds(GENERALIZED_TIME, b"20500101000000Z"), Some(2_524_608_000));
        for bad in [&b"260228235959"[..], b"261328235959Z", b"260200235959Z", b"26022823595xZ", b"", b"260228235959ZZ"]
        {
            assert_eq!(seconds(UTC_TIME, bad), None, "{bad:?}");
        }
        for bad in [&b"260229000000Z"[..], b"260431000000Z", b"260228240000Z", b"260228236000Z", b"260228235960Z"] {
            assert_eq!(seconds(UTC_TIME, bad), None, "{bad:?}");
        }
        assert_eq!(seconds(UTC_TIME, b"280229000000Z"), Some(1_835_395_200));
    }

    #[test]
    fn the_last_date_there_is_can_be_read_and_one_after_it_is_none() {
        assert_eq!(seconds(GENERALIZED_TIME, b"99991231235959Z"), Some(253_402_300_799));
        assert_eq!(seconds(GENERALIZED_TIME, b"99991231990000Z"), None);
        assert_eq!(seconds(GENERALIZED_TIME, b"00000101000000Z"), None);
    }

    #[test]
    fn a_certificate_says_who_it_is_and_garbage_nothing() {
        let authority = Authority::in_memory(&RealNetwork).unwrap();
        let pem = authority.issue(Role::Node, &RealNetwork).unwrap().certificate;
        let der = pem_certificates(&pem, "x".as_ref()).unwrap().remove(0);
        let facts = Facts::of(&der).unwrap();
        assert_eq!((facts.serial.len(), facts.subject.as_str()), (16, "Ringhold node"));
        assert!(facts.not_before_s < RealNetwork.wall_us() / 1_000_000);
        let years = (facts.not_after_s - RealNetwork.wall_us() / 1_000_000) / 31_556_952;
        assert!((9..=11).contains(&years), "{years}");
        for len in 0..150 {
            assert_eq!(Facts::of(&der[..len]), None, "{len}");
        }
        let mut seed = 1u64;
        for _ in 0..2_000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let mut bad = der.to_vec();
            bad[(seed >> 33) as usize % 180] = (seed >> 20) as u8;
            // Any result is fine, but it must not panic.
            let _ = Facts::of(&bad);
        }
    }
}
