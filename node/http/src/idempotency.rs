//! The header `Idempotency-Key`.

use std::time::Duration;

use hyper::header::{HeaderMap, HeaderName};
use ringhold_client::client::{Client, Code, Idempotent};
use ringhold_wire::idempotency::check_key;

use super::body::Request;
use super::error::Error;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const SEVERAL: &str = "the request has several idempotency keys: send one";

/// Returns the sender for a request that has a key.
pub fn sender(request: &Request, client: &Client, limit: Duration) -> Result<Option<Idempotent>, Error> {
    Ok(key(request.headers()).map_err(invalid)?.map(|key| client.idempotent(key).within(limit)))
}

/// Refuses a key in a request whose repeats would not be recognised.
pub fn refuse(request: &Request) -> Result<(), Error> {
    if request.headers().contains_key(IDEMPOTENCY_KEY) {
        return Err(invalid(
            "this request cannot have an idempotency key, because a repeat would take effect again: remove the header"
                .into(),
        ));
    }
    Ok(())
}

fn invalid(why: String) -> Error {
    Error::coded(Code::InvalidArgument, why).with("parameter", "Idempotency-Key")
}

/// Reads the key, which may be bare or a quoted string of RFC 8941.
fn key(headers: &HeaderMap) -> Result<Option<String>, String> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(SEVERAL.into());
    }
    let text = str::from_utf8(value.as_bytes()).map_err(|_| "invalid idempotency key: it is not UTF-8")?;
    let key = match split_quoted(text) {
        Some((key, rest)) if rest.is_empty() || is_parameters(rest) => key,
        // A proxy may have joined several headers.
        Some((_, rest)) if rest.starts_with(';') || rest.trim_start().starts_with(',') => return Err(SEVERAL.into()),
        _ => text.to_owned(),
    };
    check_key(&key).map(|()| Some(key))
}

/// Returns the quoted string with which the text begins, and the rest.
fn split_quoted(text: &str) -> Option<(String, &str)> {
    // The escapes of RFC 8941 are a subset of JSON's.
    let mut strings = serde_json::Deserializer::from_str(text).into_iter();
    let string = strings.next().filter(|_| text.starts_with('"'))?.ok()?;
    Some((string, &text[strings.byte_offset()..]))
}

/// Whether this is the parameters of one item. They are not part of the key.
fn is_parameters(text: &str) -> bool {
    let mut rest = text;
    while let Some(at) = rest.find(['"', ',']) {
        let Some((_, after)) = split_quoted(&rest[at..]) else { return false };
        rest = after;
    }
    text.starts_with(';')
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn key_of(values: &[&[u8]]) -> Result<Option<String>, String> {
        key(&values.iter().map(|value| (IDEMPOTENCY_KEY, HeaderValue::from_bytes(value).unwrap())).collect())
    }

    #[test]
    fn a_key_is_bare_or_quoted_and_there_is_only_one() {
        assert_eq!(key_of(&[]), Ok(None));
        for (value, key) in [("a b", "a b"), (r#""a b""#, "a b"), (r#""a\"\\""#, r#"a"\"#), (r#""é"#, r#""é"#)] {
            assert_eq!(key_of(&[value.as_bytes()]), Ok(Some(key.into())));
        }
        for value in [r#""abc";v=1"#, r#""abc";note="a, b";new"#] {
            assert_eq!(key_of(&[value.as_bytes()]), Ok(Some("abc".into())));
        }
        for list in [r#""abc", "abc""#, r#""abc";v=1, "abc""#] {
            assert_eq!(key_of(&[list.as_bytes()]), Err(SEVERAL.into()));
        }
        let wrong: [&[&[u8]]; 5] = [&[b""], &[b"\"\""], &[b"\xff"], &[&[b'k'; 256]], &[b"a", b"a"]];
        assert!(wrong.iter().all(|values| key_of(values).is_err()));
    }
}
