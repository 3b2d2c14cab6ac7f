//! The header `Idempotency-Key`.

use std::time::Duration;

use hyper::header::{HeaderMap, HeaderName};
use ringhold_client::client::{Client, Code, Idempotent};
use ringhold_wire::idempotency::check_key;

use super::body::Request;
use super::error::Error;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// Returns the sender for a request that has a key.
pub fn sender(request: &Request, client: &Client, limit: Duration) -> Result<Option<Idempotent>, Error> {
    Ok(key(request.headers()).map_err(invalid)?.map(|key| client.idempotent(key).within(limit)))
}

/// Refuses a key in a request whose repeats would not be recognised.
pub fn refuse(request: &Request) -> Result<(), Error> {
    if request.headers().contains_key(IDEMPOTENCY_KEY) {
        return Err(invalid("a message to every actor cannot have an idempotency key: remove the header".into()));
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
        return Err("the request has several idempotency keys: send one".into());
    }
    let text = str::from_utf8(value.as_bytes()).map_err(|_| "invalid idempotency key: it is not UTF-8")?;
    // The escapes of RFC 8941 are a subset of JSON's.
    let quoted = Some(text).filter(|text| text.starts_with('"')).and_then(|text| serde_json::from_str(text).ok());
    let key = quoted.unwrap_or_else(|| text.to_owned());
    check_key(&key).map(|()| Some(key))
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
        let wrong: [&[&[u8]]; 5] = [&[b""], &[b"\"\""], &[b"\xff"], &[&[b'k'; 256]], &[b"a", b"a"]];
        assert!(wrong.iter().all(|values| key_of(values).is_err()));
    }
}
