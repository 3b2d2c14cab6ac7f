//! Rules for fields. A rule reads a value from TOML, checks it, writes it, and describes the valid values.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ringhold_actor::suggest;
pub use ringhold_wire::time::{span_ms, span_text};
use toml::de::DeValue;

use super::typed;

/// How the values of a field are read, checked and written.
pub trait Rule<T> {
    /// Describes the valid values, in words that follow "must be".
    fn text(&self) -> String;

    /// Reads the value. On failure (a wrong type, a number that does not fit), returns a suggested fix if one is known.
    fn read(&self, found: &DeValue<'_>) -> Result<T, Option<String>>;

    /// Checks a value of the right type. If the value is not allowed, returns a suggested fix.
    fn check(&self, value: &T) -> Result<(), String> {
        let _ = value;
        Ok(())
    }

    /// Returns the value in TOML; `None` if it is not set.
    fn write(&self, value: &T) -> Option<String>;

    /// Returns an example to show if there is no value.
    fn example(&self) -> Option<&'static str> {
        None
    }

    /// Returns the example in TOML. A number has no quotes.
    fn shown(&self) -> String {
        let example = self.example().unwrap_or_default();
        let number = !example.is_empty() && example.bytes().all(|byte| byte.is_ascii_digit());
        if number { example.into() } else { quoted(example) }
    }
}

/// An unsigned integer: `u32` or `u64`.
pub trait Whole: Copy + TryFrom<u64> + Into<u64> {}
impl Whole for u32 {}
impl Whole for u64 {}

/// An integer in an inclusive range.
#[derive(Clone, Copy)]
pub struct Range {
    min: u64,
    max: u64,
}

impl Range {
    pub const fn new(min: u64, max: u64) -> Range {
        Range { min, max }
    }
}

impl<T: Whole> Rule<T> for Range {
    fn text(&self) -> String {
        format!("a whole number from {} to {}", self.min, self.max)
    }

    fn read(&self, found: &DeValue<'_>) -> Result<T, Option<String>> {
        let number = integer(found)?;
        let fits = u64::try_from(number).ok().and_then(|n| T::try_from(n).ok());
        fits.ok_or_else(|| Some(format!("write {}", number.clamp(self.min.into(), self.max.into()))))
    }

    fn check(&self, value: &T) -> Result<(), String> {
        let number = (*value).into();
        let near = number.clamp(self.min, self.max);
        if near == number { Ok(()) } else { Err(format!("write {near}")) }
    }

    fn write(&self, value: &T) -> Option<String> {
        Some((*value).into().to_string())
    }
}

/// A power of two in an inclusive range.
#[derive(Clone, Copy)]
pub struct PowerOfTwo {
    range: Range,
}

impl PowerOfTwo {
    pub const fn new(min: u64, max: u64) -> PowerOfTwo {
        assert!(min.is_power_of_two() && max.is_power_of_two());
        PowerOfTwo { range: Range::new(min, max) }
    }
}

impl<T: Whole> Rule<T> for PowerOfTwo {
    fn text(&self) -> String {
        format!("a power of two from {} to {}", self.range.min, self.range.max)
    }

    fn read(&self, found: &DeValue<'_>) -> Result<T, Option<String>> {
        self.range.read(found)
    }

    fn check(&self, value: &T) -> Result<(), String> {
        self.range.check(value)?;
        let number = (*value).into();
        let above = number.next_power_of_two();
        if above == number { Ok(()) } else { Err(format!("write {above} (or {})", above / 2)) }
    }

    fn write(&self, value: &T) -> Option<String> {
        self.range.write(value)
    }
}

/// `"auto"`, or a number.
#[derive(Clone, Copy)]
pub struct AutoOr(pub Range);

impl Rule<Option<u32>> for AutoOr {
    fn text(&self) -> String {
        format!("\"auto\" or {}", Rule::<u32>::text(&self.0))
    }

    fn read(&self, found: &DeValue<'_>) -> Result<Option<u32>, Option<String>> {
        if found.as_str() == Some("auto") { Ok(None) } else { self.0.read(found).map(Some) }
    }

    fn check(&self, value: &Option<u32>) -> Result<(), String> {
        value.map_or(Ok(()), |number| self.0.check(&number))
    }

    fn write(&self, value: &Option<u32>) -> Option<String> {
        Some(value.map_or("\"auto\"".into(), |number| number.to_string()))
    }
}

/// A duration in an inclusive range, which is given in milliseconds.
#[derive(Clone, Copy)]
pub struct Span {
    min_ms: u64,
    max_ms: u64,
}

impl Span {
    pub const fn new(min_ms: u64, max_ms: u64) -> Span {
        Span { min_ms, max_ms }
    }
}

impl Rule<Duration> for Span {
    fn text(&self) -> String {
        let (min, max) = (span_text(self.min_ms), span_text(self.max_ms));
        format!("a length of time from \"{min}\" to \"{max}\" (units: ms, s, m, h, d)")
    }

    fn read(&self, found: &DeValue<'_>) -> Result<Duration, Option<String>> {
        match found.as_str() {
            Some(text) => span_ms(text).map(Duration::from_millis).ok_or(None),
            // A bare number most likely means seconds.
            None => Err(integer(found).ok().map(|number| format!("write \"{number}s\""))),
        }
    }

    fn check(&self, value: &Duration) -> Result<(), String> {
        let ms = value.as_millis() as u64;
        let near = ms.clamp(self.min_ms, self.max_ms);
        if near == ms { Ok(()) } else { Err(format!("write \"{}\"", span_text(near))) }
    }

    fn write(&self, value: &Duration) -> Option<String> {
        Some(quoted(&span_text(value.as_millis() as u64)))
    }
}

/// One of a fixed set of words.
pub struct Choice<T: 'static>(pub &'static [(&'static str, T)]);

impl<T: Copy + PartialEq> Choice<T> {
    fn words(&self) -> impl Iterator<Item = &'static str> + Clone {
        self.0.iter().map(|(word, _)| *word)
    }
}

impl<T: Copy + PartialEq> Rule<T> for Choice<T> {
    fn text(&self) -> String {
        let words: Vec<String> = self.words().map(quoted).collect();
        match words.as_slice() {
            [only] => only.clone(),
            [first @ .., last] => format!("{} or {last}", first.join(", ")),
            [] => "nothing".into(),
        }
    }

    fn read(&self, found: &DeValue<'_>) -> Result<T, Option<String>> {
        let word = found.as_str().ok_or(None)?;
        let known = self.0.iter().find(|(known, _)| *known == word).map(|(_, value)| *value);
        known.ok_or_else(|| suggest::nearest(word, self.words()).map(|near| format!("write {}", quoted(near))))
    }

    fn write(&self, value: &T) -> Option<String> {
        self.0.iter().find(|(_, known)| known == value).map(|(word, _)| quoted(word))
    }
}

/// An address and a port on which to listen.
pub struct Address;

impl Rule<SocketAddr> for Address {
    fn text(&self) -> String {
        "an IP address and a port from 1 to 65535, \"IP:PORT\"".into()
    }

    fn read(&self, found: &DeValue<'_>) -> Result<SocketAddr, Option<String>> {
        let text = found.as_str().ok_or(None)?;
        match text.parse::<SocketAddr>() {
            Ok(address) if address.port() == 0 => {
                Err(Some(format!("name a port, or start the node with `--listen {address}` to take any free one")))
            }
            Ok(address) => Ok(address),
            Err(_) => Err(address_fix(text)),
        }
    }

    fn write(&self, value: &SocketAddr) -> Option<String> {
        Some(quoted(&value.to_string()))
    }
}

/// The address of an HTTP server.
#[derive(Clone, Copy)]
pub struct Url;

impl Rule<String> for Url {
    fn text(&self) -> String {
        "the URL of an HTTP server, such as \"http://127.0.0.1:4318\"".into()
    }

    fn read(&self, found: &DeValue<'_>) -> Result<String, Option<String>> {
        let text = found.as_str().ok_or(None)?;
        match text.parse::<hyper::Uri>() {
            Ok(uri) if matches!(uri.scheme_str(), Some("http" | "https")) && uri.host().is_some() => Ok(text.into()),
            _ if is_host_port(text) => Err(Some(format!("write \"http://{text}\""))),
            _ => Err(None),
        }
    }

    fn write(&self, value: &String) -> Option<String> {
        Some(quoted(value))
    }
}

/// The name or address of a host, and a port.
#[derive(Clone, Copy)]
pub struct HostPort;

/// Returns whether this is `HOST:PORT`, with a port from 1 to 65535.
fn is_host_port(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let bracketed = host.starts_with('[') && host.ends_with(']');
    let named = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let is_host = !host.is_empty() && host.len() <= 253 && (bracketed || host.chars().all(named));
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

const HOST_PORT: &str = "the name or IP address of a host and a port from 1 to 65535, \"HOST:PORT\"";

impl Rule<String> for HostPort {
    fn text(&self) -> String {
        HOST_PORT.into()
    }

    fn read(&self, found: &DeValue<'_>) -> Result<String, Option<String>> {
        found.as_str().map(String::from).ok_or(None)
    }

    fn check(&self, value: &String) -> Result<(), String> {
        if is_host_port(value) { Ok(()) } else { Err(format!("write {}", quoted(&host_port_near(value)))) }
    }

    fn write(&self, value: &String) -> Option<String> {
        Some(quoted(value))
    }
}

/// Parses a `HOST:PORT` argument.
pub fn host_port(text: &str) -> Result<String, String> {
    HostPort.check(&text.into()).map(|()| text.into())
}

/// Parses a listen address argument. Port 0 means any free port.
pub fn address(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| address_fix(text).unwrap_or_else(|| format!("write {}", Address.text())))
}

/// Guesses the intended `HOST:PORT` for a malformed one.
fn host_port_near(text: &str) -> String {
    // It may be a URL, or have spaces around it.
    let text = text.trim().rsplit("://").next().unwrap_or_default().trim_end_matches(['/', ':']);
    let guesses = [text.to_string(), format!("{text}:7420")];
    let is_port = text.bytes().all(|byte| byte.is_ascii_digit());
    guesses.into_iter().find(|guess| !is_port && is_host_port(guess)).unwrap_or_else(|| "node-1.example:7420".into())
}

/// A list of [`HostPort`] values.
pub struct HostPorts;

impl Rule<Vec<String>> for HostPorts {
    fn text(&self) -> String {
        format!("a list, each {HOST_PORT}")
    }

    fn read(&self, found: &DeValue<'_>) -> Result<Vec<String>, Option<String>> {
        Names.read(found)
    }

    fn check(&self, value: &Vec<String>) -> Result<(), String> {
        match value.iter().find(|text| !is_host_port(text)) {
            None => Ok(()),
            Some(bad) => Err(format!("write {} for {}", quoted(&host_port_near(bad)), quoted(bad))),
        }
    }

    fn write(&self, value: &Vec<String>) -> Option<String> {
        Names.write(value)
    }
}

fn address_fix(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':').unwrap_or((text, "7420"));
    if !port.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let port = port.parse::<u16>().ok().filter(|port| *port > 0).unwrap_or(7420);
    match host {
        "localhost" => Some(format!("write \"127.0.0.1:{port}\"")),
        "" | "*" => Some(format!("write \"0.0.0.0:{port}\" to listen on every address of the host")),
        host if host.parse::<std::net::IpAddr>().is_ok() => {
            Some(format!("write \"{}\"", SocketAddr::new(host.parse().ok()?, port)))
        }
        _ => None,
    }
}

/// A name that is suitable both for display and in file names.
pub struct Name;

const NAME_BYTES_MAX: usize = 63;

impl Rule<String> for Name {
    fn text(&self) -> String {
        format!("a name of 1 to {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`")
    }

    fn read(&self, found: &DeValue<'_>) -> Result<String, Option<String>> {
        match found.as_str() {
            Some(text) => Ok(text.into()),
            None => Err(integer(found).ok().map(|number| format!("write \"{number}\""))),
        }
    }

    fn check(&self, value: &String) -> Result<(), String> {
        let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if !value.is_empty() && value.len() <= NAME_BYTES_MAX && value.chars().all(allowed) {
            return Ok(());
        }
        if value.trim().is_empty() {
            return Err("give it a name, or leave the line out".into());
        }
        // Only spaces and punctuation can be replaced without losing a part of the name.
        let is_separator = |c: char| !allowed(c) && (c.is_whitespace() || c.is_ascii_punctuation());
        let near = value.split(is_separator).filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
        Err(match near.chars().find(|c| !allowed(*c)) {
            Some(other) => format!("write it in letters from a to z, without {other:?} (U+{:04X})", other as u32),
            None if near.is_empty() => "write it in letters from a to z".into(),
            None if near.len() > NAME_BYTES_MAX => format!("shorten it: it has {} characters", value.chars().count()),
            None => format!("write \"{near}\""),
        })
    }

    fn write(&self, value: &String) -> Option<String> {
        Some(quoted(value))
    }
}

/// A list of names, in any order.
pub struct Names;

impl Rule<Vec<String>> for Names {
    fn text(&self) -> String {
        "a list of names, [\"one\", \"another\"]".into()
    }

    fn read(&self, found: &DeValue<'_>) -> Result<Vec<String>, Option<String>> {
        if let Some(one) = found.as_str() {
            return Err(Some(format!("write [{}]", quoted(one))));
        }
        let names = found.as_array().ok_or(None)?;
        names.iter().map(|name| name.get_ref().as_str().map(String::from).ok_or(None)).collect()
    }

    fn write(&self, value: &Vec<String>) -> Option<String> {
        Some(format!("[{}]", value.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(", ")))
    }
}

/// A map from names to durations.
pub struct Spans {
    pub each: Span,
    /// A name for the example.
    pub example: &'static str,
}

impl Rule<BTreeMap<String, Duration>> for Spans {
    fn text(&self) -> String {
        format!("names with, for each, {}", self.each.text())
    }

    fn read(&self, found: &DeValue<'_>) -> Result<BTreeMap<String, Duration>, Option<String>> {
        let Some(table) = found.as_table() else {
            return Err(Some(format!("write {{ {} = {} }}", quoted(self.example), quoted("500ms"))));
        };
        let each = table.iter().map(|(name, value)| {
            let name = name.get_ref().to_string();
            match self.each.read(value.get_ref()) {
                Ok(span) => Ok((name, span)),
                // `a.b = …` without quotes is a table within a table.
                Err(_) if value.get_ref().is_table() => Err(Some(format!("put quotes around the name: \"{name}.…\""))),
                Err(fix) => {
                    Err(Some(format!("for {}, {}", quoted(&name), fix.unwrap_or_else(|| "write \"500ms\"".into()))))
                }
            }
        });
        each.collect()
    }

    fn check(&self, value: &BTreeMap<String, Duration>) -> Result<(), String> {
        for (name, span) in value {
            self.each.check(span).map_err(|fix| format!("for {}, {fix}", quoted(name)))?;
        }
        Ok(())
    }

    fn write(&self, value: &BTreeMap<String, Duration>) -> Option<String> {
        let pairs =
            value.iter().filter_map(|(name, span)| Some(format!("{} = {}", quoted(name), self.each.write(span)?)));
        let pairs: Vec<String> = pairs.collect();
        Some(if pairs.is_empty() { "{}".into() } else { format!("{{ {} }}", pairs.join(", ")) })
    }
}

/// The path of a file or directory.
pub struct PathTo;

impl Rule<PathBuf> for PathTo {
    fn text(&self) -> String {
        "a path".into()
    }

    fn read(&self, found: &DeValue<'_>) -> Result<PathBuf, Option<String>> {
        found.as_str().map(PathBuf::from).ok_or(None)
    }

    fn check(&self, value: &PathBuf) -> Result<(), String> {
        if value.as_os_str().is_empty() {
            return Err("give the path, or leave the line out".into());
        }
        in_home(value, quoted).map_or(Ok(()), Err)
    }

    fn write(&self, value: &PathBuf) -> Option<String> {
        Some(quoted(&value.display().to_string()))
    }
}

/// Returns a suggested fix for a path that begins with `~`. Only a shell expands `~`, so the node would treat it as a
/// directory name.
pub fn in_home(path: &Path, written: impl Fn(&str) -> String) -> Option<String> {
    let rest = path.strip_prefix("~").ok()?;
    let written = |path: &Path| written(&path.display().to_string());
    let home = std::env::home_dir().filter(|home| home.is_absolute());
    let meant = home.map_or("the whole path".into(), |home| written(&home.join(rest)));
    let as_it_is = written(&Path::new(".").join(path));
    Some(format!(
        "write {meant}, because only a shell expands `~` to the home directory; or {as_it_is} for a directory of that \
         name"
    ))
}

/// A value that may be left out, with an example to show in its place.
pub struct Optional<R>(pub R, pub &'static str);

impl<T, R: Rule<T>> Rule<Option<T>> for Optional<R> {
    fn text(&self) -> String {
        self.0.text()
    }

    fn read(&self, found: &DeValue<'_>) -> Result<Option<T>, Option<String>> {
        self.0.read(found).map(Some)
    }

    fn check(&self, value: &Option<T>) -> Result<(), String> {
        value.as_ref().map_or(Ok(()), |value| self.0.check(value))
    }

    fn write(&self, value: &Option<T>) -> Option<String> {
        value.as_ref().and_then(|value| self.0.write(value))
    }

    fn example(&self) -> Option<&'static str> {
        Some(self.1)
    }
}

fn integer(found: &DeValue<'_>) -> Result<i128, Option<String>> {
    match found {
        DeValue::Integer(n) => i128::from_str_radix(n.as_str(), n.radix()).map_err(|_| None),
        DeValue::String(text) => {
            let digits = typed::without_separators(text.trim()).unwrap_or_else(|| text.trim().into());
            Err(digits.parse::<i128>().ok().map(|number| format!("write {number}, without quotes")))
        }
        _ => Err(None),
    }
}

pub fn quoted(text: &str) -> String {
    toml::Value::String(text.into()).to_string()
}
