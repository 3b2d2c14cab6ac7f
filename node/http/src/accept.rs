//! The headers `Accept` and `Accept-Encoding` (RFC 9110, section 12.5).

use std::cmp::Reverse;

use hyper::header::{ACCEPT, ACCEPT_ENCODING, HeaderMap};
use mediatype::names::{_STAR, Q};
use mediatype::{MediaType, MediaTypeList, ReadParams};

/// Returns the position of the content type that a client prefers, or `None` if it accepts none of them.
pub fn preferred(headers: &HeaderMap, content_types: &[&str]) -> Option<usize> {
    let rank = |at: usize| {
        let wanted = MediaType::parse(content_types[at]).ok()?;
        let matching = ranges(headers)
            .enumerate()
            .filter_map(|(position, (range, quality))| Some((precision(&range, &wanted)?, Reverse(position), quality)));
        // The most precise range determines a type's quality.
        let (precision, position, quality) = matching.max()?;
        (quality > 0).then_some((quality, precision, position, Reverse(at)))
    };
    (0..content_types.len()).filter_map(rank).max().map(|(.., Reverse(at))| at)
}

/// Returns whether a client asks for this very content type, and not only for a range that includes it.
pub fn names(headers: &HeaderMap, content_type: &str) -> bool {
    MediaType::parse(content_type)
        .is_ok_and(|wanted| ranges(headers).any(|(range, quality)| quality > 0 && range.essence() == wanted))
}

/// Returns whether a client names gzip without a quality, as browsers do. Every client can read the uncompressed form.
pub fn takes_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|coding| coding.trim() == "gzip")
}

/// Returns each media range with its quality, in thousandths.
fn ranges(headers: &HeaderMap) -> impl Iterator<Item = (MediaType<'_>, u16)> {
    let values = headers.get_all(ACCEPT).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(MediaTypeList::new).flatten().map(|range| {
        let quality = range.get_param(Q).and_then(|quality| quality.as_str().parse::<f32>().ok());
        (range, (quality.unwrap_or(1.0) * 1_000.0).round() as u16)
    })
}

/// Returns how precisely a range names a content type, or `None` if it does not include the type.
fn precision(range: &MediaType, content_type: &MediaType) -> Option<u8> {
    match (range.ty == _STAR, range.subty == _STAR) {
        (true, _) => Some(0),
        (false, true) => (range.ty == content_type.ty).then_some(1),
        (false, false) => (range.essence() == content_type.essence()).then_some(2),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_and_qualities_choose_the_type() {
        let types = ["application/x-ndjson", "application/json", "text/csv; charset=utf-8"];
        for (accept, expected) in [
            ("*/*", Some(0)),
            ("text/*", Some(2)),
            ("application/x-ndjson;q=0, */*", Some(1)),
            ("application/json; Q=0.5, TEXT/CSV", Some(2)),
            ("*/*, application/json", Some(1)),
            ("text/csv, application/json", Some(2)),
            ("application/*;q=0.1, text/csv;q=0, */*", Some(0)),
            ("*; q=.2, text/csv; q=.2", Some(2)),
            ("image/png", None),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]);
            assert_eq!(preferred(&headers, &types), expected, "{accept}");
        }
    }
}
