//! The telemetry settings, from the configuration and from OpenTelemetry's standard environment variables. The
//! variables take precedence.
//!
//! As the specification requires, a variable with an unknown or malformed value is treated as unset, with a warning.

use std::cell::RefCell;
use std::fmt::Display;
use std::time::Duration;

use crate::runtime::tracer::Sampler;

/// See <https://opentelemetry.io/docs/specs/otel/configuration/sdk-environment-variables/>.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    pub traces: Option<Target>,
    pub metrics: Option<Target>,
    /// How often metrics are exported.
    pub interval: Duration,
    /// Whether counters are exported as deltas since the last export, instead of totals since startup.
    pub delta: bool,
    pub sampler: Sampler,
}

/// The collector that one kind of telemetry is sent to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// A validated URL.
    pub url: String,
    pub headers: Vec<(String, String)>,
    /// How long an export may take.
    pub timeout: Duration,
    pub is_gzipped: bool,
    /// The file with the collector's certificate authority, if the machine's authorities are not used.
    pub authority: Option<String>,
    /// The files with the node's client certificate and its key.
    pub certificate: Option<(String, String)>,
}

/// The result of reading the configuration and the environment.
#[derive(Debug, PartialEq)]
pub struct Found {
    /// `None` if nothing is to be exported.
    pub settings: Option<Settings>,
    /// Variables that count as unset, and why.
    pub ignored: Vec<String>,
}

impl Settings {
    /// Reads the settings. `endpoint` and `one_in` come from the configuration.
    pub fn find(endpoint: Option<&str>, one_in: u64, variable: impl Fn(&str) -> Option<String>) -> Found {
        let variables = Variables { read: variable, ignored: RefCell::default() };
        let settings = variables.settings(endpoint, one_in);
        Found { settings, ignored: variables.ignored.into_inner() }
    }
}

struct Variables<F> {
    read: F,
    ignored: RefCell<Vec<String>>,
}

impl<F: Fn(&str) -> Option<String>> Variables<F> {
    fn settings(&self, endpoint: Option<&str>, one_in: u64) -> Option<Settings> {
        if self.one_of("OTEL_SDK_DISABLED", &[("true", true), ("false", false)]) == Some(true) {
            return None;
        }
        let base = self.url("OTEL_EXPORTER_OTLP_ENDPOINT").or_else(|| endpoint.map(String::from));
        let (traces, metrics) = (self.target("traces", base.as_deref()), self.target("metrics", base.as_deref()));
        if traces.is_none() && metrics.is_none() {
            return None;
        }
        let delta = "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE";
        let delta = self.one_of(delta, &[("cumulative", false), ("delta", true), ("lowmemory", true)]);
        Some(Settings {
            traces,
            metrics,
            interval: self
                .millis("OTEL_METRIC_EXPORT_INTERVAL")
                .filter(|ms| *ms > 0)
                .map_or(INTERVAL, Duration::from_millis),
            delta: delta.unwrap_or_default(),
            sampler: self.sampler().unwrap_or_else(|| Sampler::one_in(one_in)),
        })
    }

    fn target(&self, signal: &str, base: Option<&str>) -> Option<Target> {
        let signals = signal.to_uppercase();
        let exporter = format!("OTEL_{signals}_EXPORTER");
        if self.one_of(&exporter, &[("otlp", true), ("none", false)]) == Some(false) {
            return None;
        }
        // Each variable may be set for one signal alone.
        let [own, all] =
            [format!("{signals}_"), String::new()].map(|of| move |name: &str| format!("OTEL_EXPORTER_OTLP_{of}{name}"));
        let text = |name: &str| self.text(&own(name)).or_else(|| self.text(&all(name)));
        let url =
            self.url(&own("ENDPOINT")).or_else(|| Some(format!("{}/v1/{signal}", base?.trim_end_matches('/'))))?;
        for name in [own("PROTOCOL"), all("PROTOCOL")] {
            self.one_of(&name, &[("http/protobuf", ())]);
        }
        let gzip = |name: String| self.one_of(&name, &[("gzip", true), ("none", false)]);
        let timeout = self.millis(&own("TIMEOUT")).or_else(|| self.millis(&all("TIMEOUT")));
        let certificate = match (text("CLIENT_CERTIFICATE"), text("CLIENT_KEY")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => {
                self.ignore(
                    &all("CLIENT_CERTIFICATE"),
                    "a client certificate and its key (OTEL_EXPORTER_OTLP_CLIENT_KEY) must be set together",
                );
                None
            }
        };
        Some(Target {
            url,
            headers: pairs(&text("HEADERS").unwrap_or_default()),
            timeout: match timeout {
                None => TIMEOUT,
                Some(0) => Duration::MAX,
                Some(ms) => Duration::from_millis(ms),
            },
            is_gzipped: gzip(own("COMPRESSION")).or_else(|| gzip(all("COMPRESSION"))).unwrap_or_default(),
            authority: text("CERTIFICATE"),
            certificate,
        })
    }

    fn sampler(&self) -> Option<Sampler> {
        let all = [("always_on", Some(1.0)), ("always_off", Some(0.0)), ("traceidratio", None)];
        let parents = all.map(|(name, ratio)| (format!("parentbased_{name}"), (true, ratio)));
        let own = all.map(|(name, ratio)| (name.to_string(), (false, ratio)));
        let known: Vec<_> = own.iter().chain(&parents).map(|(name, of)| (name.as_str(), *of)).collect();
        let (follows_parent, ratio) = self.one_of("OTEL_TRACES_SAMPLER", &known)?;
        let ratio = ratio.or_else(|| {
            let is_ratio = |ratio: &f64| (0.0..=1.0).contains(ratio);
            self.parsed("OTEL_TRACES_SAMPLER_ARG", "a number from 0 to 1", is_ratio)
        });
        Some(Sampler { follows_parent, ratio: ratio.unwrap_or(1.0) })
    }

    fn text(&self, name: &str) -> Option<String> {
        (self.read)(name).map(|value| value.trim().to_string()).filter(|value| !value.is_empty())
    }

    /// Looks up a variable's value in `known`, ignoring case.
    fn one_of<T: Copy>(&self, name: &str, known: &[(&str, T)]) -> Option<T> {
        let value = self.text(name)?;
        let found = known.iter().find(|(known, _)| known.eq_ignore_ascii_case(&value));
        if found.is_none() {
            let known: Vec<String> = known.iter().map(|(known, _)| format!("`{known}`")).collect();
            let more = if name.ends_with("_PROTOCOL") { ", for which collectors listen on port 4318" } else { "" };
            self.ignore(name, format!("`{value}` is not supported here; it can be {}{more}", known.join(" or ")));
        }
        found.map(|(_, is)| *is)
    }

    fn millis(&self, name: &str) -> Option<u64> {
        self.parsed(name, "a number of milliseconds", |_| true)
    }

    fn parsed<T: std::str::FromStr>(&self, name: &str, what: &str, is_valid: impl Fn(&T) -> bool) -> Option<T> {
        let value = self.text(name)?;
        let parsed = value.parse().ok().filter(is_valid);
        if parsed.is_none() {
            self.ignore(name, format!("`{value}` is not {what}"));
        }
        parsed
    }

    /// Returns the URL in a variable. An invalid URL is not quoted in the warning, because it may contain a password.
    fn url(&self, name: &str) -> Option<String> {
        let value = self.text(name)?;
        let is_url = |uri: hyper::Uri| matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some();
        if value.parse().is_ok_and(is_url) {
            return Some(value);
        }
        self.ignore(name, "it is not the URL of an HTTP server, such as http://127.0.0.1:4318");
        None
    }

    fn ignore(&self, name: &str, why: impl Display) {
        let text = format!("the environment variable {name} is ignored: {why}");
        let mut ignored = self.ignored.borrow_mut();
        if !ignored.contains(&text) {
            ignored.push(text);
        }
    }
}

const INTERVAL: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Reads `name=value,…`, in which values may be percent-encoded.
pub fn pairs(text: &str) -> Vec<(String, String)> {
    let decoded = |value: &str| percent_encoding::percent_decode_str(value.trim()).decode_utf8_lossy().into_owned();
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, value)| (name.trim().to_string(), decoded(value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(endpoint: Option<&str>, variables: &[(&str, &str)]) -> Found {
        let variable =
            |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.to_string());
        Settings::find(endpoint, 100, variable)
    }

    /// Returns the settings, and asserts that no variable was ignored.
    fn read(variables: &[(&str, &str)]) -> Settings {
        let found = find(Some("http://a:4318"), variables);
        assert_eq!(found.ignored, [""; 0]);
        found.settings.unwrap()
    }

    fn url(target: &Option<Target>) -> Option<&str> {
        target.as_ref().map(|target| target.url.as_str())
    }

    #[test]
    fn nothing_is_exported_unless_the_configuration_or_a_variable_says_where_to() {
        assert_eq!(find(None, &[("OTEL_SERVICE_NAME", "x")]), Found { settings: None, ignored: vec![] });
        let settings = find(Some("http://a:4318/"), &[]).settings.unwrap();
        assert_eq!(url(&settings.traces), Some("http://a:4318/v1/traces"));
        assert_eq!(
            (url(&settings.metrics), settings.sampler),
            (Some("http://a:4318/v1/metrics"), Sampler::one_in(100))
        );
        assert_eq!(find(Some("http://a:4318"), &[("OTEL_SDK_DISABLED", "TRUE")]).settings, None);
        let only = read(&[("OTEL_METRICS_EXPORTER", "None")]);
        assert!(only.metrics.is_none() && only.traces.is_some());
    }

    #[test]
    fn the_standard_variables_come_first_and_those_of_a_signal_before_them() {
        let settings = read(&[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://b"),
            ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://c/traces"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "key=a%20b, other=b=c"),
            ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "key=t"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "0"),
            ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "250"),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "GZIP"),
            ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", "none"),
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", "ca.pem"),
            ("OTEL_EXPORTER_OTLP_METRICS_CERTIFICATE", "other.pem"),
            ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", "node.pem"),
            ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "node.key"),
            ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "DELTA"),
            ("OTEL_METRIC_EXPORT_INTERVAL", "500"),
        ]);
        let pairs = |pairs: &[(&str, &str)]| pairs.iter().map(|(a, b)| (a.to_string(), b.to_string())).collect();
        let target = Target {
            url: "https://b/v1/metrics".into(),
            headers: pairs(&[("key", "a b"), ("other", "b=c")]),
            // Zero is no limit.
            timeout: Duration::MAX,
            is_gzipped: true,
            authority: Some("other.pem".into()),
            certificate: Some(("node.pem".into(), "node.key".into())),
        };
        assert_eq!(settings.metrics.as_ref(), Some(&target));
        let traces = Target {
            url: "http://c/traces".into(),
            headers: pairs(&[("key", "t")]),
            timeout: Duration::from_millis(250),
            is_gzipped: false,
            authority: Some("ca.pem".into()),
            ..target
        };
        assert_eq!((settings.traces, settings.delta), (Some(traces), true));
        assert_eq!(settings.interval, Duration::from_millis(500));
    }

    #[test]
    fn a_ratio_is_a_probability_and_only_parentbased_samplers_follow_the_caller() {
        let sampler = |name, ratio| read(&[("OTEL_TRACES_SAMPLER", name), ("OTEL_TRACES_SAMPLER_ARG", ratio)]).sampler;
        for (name, follows_parent, ratio) in [
            ("always_on", false, 1.0),
            ("ALWAYS_OFF", false, 0.0),
            ("traceidratio", false, 0.7),
            ("parentbased_always_on", true, 1.0),
            ("parentbased_always_off", true, 0.0),
            ("ParentBased_TraceIdRatio", true, 0.7),
        ] {
            assert_eq!(sampler(name, "0.7"), Sampler { follows_parent, ratio }, "{name}");
        }
        assert_eq!(read(&[("OTEL_TRACES_SAMPLER", "traceidratio")]).sampler.ratio, 1.0);
    }

    #[test]
    fn a_variable_with_an_unknown_value_is_warned_of_and_ignored() {
        let without = read(&[]);
        for (name, value, says) in [
            ("OTEL_METRICS_EXPORTER", "prometheus", "`otlp` or `none`"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc", "port 4318"),
            ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", "zstd", "`gzip`"),
            ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "both", "`cumulative`"),
            ("OTEL_METRIC_EXPORT_INTERVAL", "5s", "milliseconds"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "-1", "milliseconds"),
            ("OTEL_TRACES_SAMPLER", "sometimes", "`parentbased_always_on`"),
            ("OTEL_SDK_DISABLED", "yes", "`true`"),
        ] {
            let found = find(Some("http://a:4318"), &[(name, value)]);
            assert_eq!(found.settings.as_ref(), Some(&without), "{name}");
            let [why] = &found.ignored[..] else { panic!("{name}: {:?}", found.ignored) };
            assert!(why.contains(name) && why.contains(value) && why.contains(says), "{why}");
        }
        let ratio = [("OTEL_TRACES_SAMPLER", "traceidratio"), ("OTEL_TRACES_SAMPLER_ARG", "70%")];
        let found = find(Some("http://a:4318"), &ratio);
        assert_eq!((found.settings.unwrap().sampler.ratio, found.ignored.len()), (1.0, 1));
    }

    #[test]
    fn a_malformed_address_is_not_quoted_for_it_may_have_a_password() {
        let found = find(Some("http://a"), &[("OTEL_EXPORTER_OTLP_ENDPOINT", "https://me:secret@b c")]);
        assert_eq!(url(&found.settings.unwrap().traces), Some("http://a/v1/traces"));
        assert!(found.ignored[0].contains("ENDPOINT") && !found.ignored[0].contains("secret"), "{:?}", found.ignored);
    }
}
