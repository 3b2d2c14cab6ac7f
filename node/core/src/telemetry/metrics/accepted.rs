//! Chooses the metrics format from the `Accept` header of a scrape.
//!
//! See <https://prometheus.io/docs/instrumenting/content_negotiation/>.

use hyper::header::HeaderValue;
use mediatype::{MediaType, MediaTypeList, Name, ReadParams};

use super::{Snapshot, native, prometheus};

/// A format for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Binary, with native histograms.
    Protobuf,
    OpenMetrics,
    /// The text format that every scraper reads.
    Text,
}

impl Format {
    /// Returns the supported format that the scraper prefers. [`Format::Text`] is the last resort.
    pub fn accepted(accepts: Option<&str>) -> Format {
        let ranges = MediaTypeList::new(accepts.unwrap_or_default()).flatten().filter_map(weighted);
        // Among formats of equal weight, choose the first.
        let best =
            ranges.filter(|(_, weight)| *weight > 0.0).reduce(|best, next| if next.1 > best.1 { next } else { best });
        best.map_or(Format::Text, |(format, _)| format)
    }

    pub fn content_type(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Format::Protobuf => native::CONTENT_TYPE,
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Text => "text/plain; version=0.0.4; charset=utf-8",
        })
    }

    pub fn encode(self, snapshot: &Snapshot) -> Vec<u8> {
        match self {
            Format::Protobuf => native::encode(snapshot),
            Format::OpenMetrics => prometheus::encode(snapshot).into(),
            Format::Text => prometheus::plain(&prometheus::encode(snapshot)).into(),
        }
    }
}

/// Returns the format and the weight of a media range, or `None` for an unsupported format.
fn weighted(range: MediaType) -> Option<(Format, f32)> {
    let of = |name| range.get_param(Name::new_unchecked(name)).map(|value| value.unquoted_str().into_owned());
    let is = |name, wanted| of(name).is_none_or(|value| value.eq_ignore_ascii_case(wanted));
    let format = match range.essence().to_string().to_ascii_lowercase().as_str() {
        "application/vnd.google.protobuf"
            if is("proto", "io.prometheus.client.metricfamily") && is("encoding", "delimited") =>
        {
            Format::Protobuf
        }
        "application/openmetrics-text" if is("version", "1.0.0") => Format::OpenMetrics,
        "text/plain" if is("version", "0.0.4") => Format::Text,
        "text/*" | "*/*" => Format::Text,
        _ => return None,
    };
    Some((format, of("q").map_or(Some(1.0), |weight| weight.parse().ok())?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::tests::full;

    #[test]
    fn a_scraper_gets_the_format_that_it_wants_most_and_text_as_the_last_resort() {
        use Format::*;
        const PROMETHEUS_3: &str = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,\
            application/openmetrics-text;version=0.0.1;q=0.5,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,\
            text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        let native = format!(
            "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited;q=0.7,{PROMETHEUS_3}"
        );
        for (accepts, format) in [
            (None, Text),
            (Some(""), Text),
            (Some("*/*"), Text),
            (Some(PROMETHEUS_3), OpenMetrics),
            (Some(native.as_str()), Protobuf),
            (Some("text/plain;version=0.0.4;q=0.3, application/openmetrics-text; version=1.0.0; q=0.2"), Text),
            (Some("text/plain;version=0.0.4"), Text),
            (Some("application/openmetrics-text; version=0.0.1,text/plain;version=0.0.4;q=0.5,*/*;q=0.1"), Text),
            (Some("application/openmetrics-text;q=0, application/json"), Text),
            (Some("application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=text"), Text),
        ] {
            assert_eq!(Format::accepted(accepts), format, "{accepts:?}");
        }
    }

    #[test]
    fn each_format_names_types_as_its_parsers_expect() {
        let snapshot = full(1, 1);
        let [open, text] =
            [Format::OpenMetrics, Format::Text].map(|format| String::from_utf8(format.encode(&snapshot)).unwrap());
        assert!(open.contains("# TYPE ringhold_messages_handled counter\n") && open.ends_with("# EOF\n"));
        assert!(text.contains("# TYPE ringhold_messages_handled_total counter\n"), "{text}");
        assert!(text.contains("# HELP ringhold_messages_handled_total Messages that"), "{text}");
        assert!(text.contains("# TYPE ringhold_message_wait_seconds histogram\n"), "{text}");
        assert!(text.contains("\nringhold_build_info{"), "{text}");
        assert!(!text.contains("# EOF") && !text.contains("# UNIT"), "{text}");
        let samples =
            |text: &str| text.lines().filter(|line| !line.starts_with('#')).map(String::from).collect::<Vec<_>>();
        assert_eq!(samples(&open), samples(&text));
    }
}
