//! The fields of a certificate that the TLS library does not expose.

use x509_parser::certificate::X509CertificateParser;
use x509_parser::nom::Parser;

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

impl Facts {
    /// Reads these fields from a certificate in DER (RFC 5280 §4.1). Returns `None` if the bytes are not a certificate.
    pub fn of(certificate: &[u8]) -> Option<Facts> {
        let (_, certificate) =
            X509CertificateParser::new().with_deep_parse_extensions(false).parse(certificate).ok()?;
        let name = certificate.subject().iter_common_name().next();
        Some(Facts {
            serial: certificate.raw_serial().into(),
            not_before_s: certificate.validity().not_before.timestamp().try_into().unwrap_or(0),
            not_after_s: certificate.validity().not_after.timestamp().try_into().ok()?,
            subject: name.map(|name| String::from_utf8_lossy(name.as_slice()).into()).unwrap_or_default(),
        })
    }

    /// Returns the serial number without leading zeros.
    pub fn serial_number(&self) -> &[u8] {
        let zeros = self.serial.iter().take_while(|byte| **byte == 0).count();
        &self.serial[zeros..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::{Network, RealNetwork};
    use crate::tls::{Authority, Role, pem_certificates};

    #[test]
    fn the_validity_is_read_from_before_the_epoch_to_the_last_date() {
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(1969, 1, 1);
        params.not_after = rcgen::date_time_ymd(9999, 12, 31) + std::time::Duration::from_secs(86_399);
        let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let facts = Facts::of(certificate.der()).unwrap();
        assert_eq!((facts.not_before_s, facts.not_after_s), (0, 253_402_300_799));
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
