//! How a request presents its token, and how a response refuses it (RFC 6750).

use std::borrow::Cow;

use hyper::header::{AUTHORIZATION, CACHE_CONTROL, HeaderValue};
use hyper::{Request, Uri};
use ringhold_client::client::Code;

use super::body::Response;
use super::error::{Error, Kind};
use super::query;

const NO_TOKEN: &str = r#"Bearer realm="Ringhold""#;
const INVALID_REQUEST: &str = r#"Bearer realm="Ringhold", error="invalid_request""#;
const INVALID_TOKEN: &str = r#"Bearer realm="Ringhold", error="invalid_token""#;
const INSUFFICIENT_SCOPE: &str = r#"Bearer realm="Ringhold", error="insufficient_scope""#;

const CREATE: &str = "An operator creates one with `ringhold http token create`";

/// Returns the token of a request. An `EventSource` cannot send headers, so a feed may have the token in its URL.
pub fn token_of<B>(request: &Request<B>, is_feed: bool) -> Result<Cow<'_, str>, Error> {
    let credentials = request.headers().get_all(AUTHORIZATION).iter();
    let credentials = credentials.filter_map(|value| value.to_str().ok()?.split_once(' '));
    let in_headers = credentials.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let in_url = in_url(request.uri()).filter(|_| is_feed).map(query::decode);
    let mut tokens = in_headers.map(|(_, token)| Ok(token.trim().into())).chain(in_url);
    match (tokens.next(), tokens.next()) {
        (Some(token), None) => token.map_err(|_| invalid("the token in the URL is not percent-encoded")),
        (Some(_), Some(_)) => {
            let why = "the request has several tokens: send one, either in `Authorization` or as `access_token`";
            Err(Error::invalid(why).with_challenge(INVALID_REQUEST))
        }
        (None, _) => {
            let why = format!("the request has no token: send `Authorization: Bearer TOKEN`. {CREATE}");
            Err(Error::new(Kind::Unauthorized, why).with_challenge(NO_TOKEN))
        }
    }
}

/// Keeps the response to a URL with a token out of shared caches.
pub fn mark_private(uri: &Uri, response: &mut Response) {
    if in_url(uri).next().is_some() {
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store, private"));
    }
}

fn in_url(uri: &Uri) -> impl Iterator<Item = &str> {
    uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.strip_prefix("access_token="))
}

/// Refuses a token that fails the gateway's own checks.
pub fn invalid(why: &str) -> Error {
    Error::new(Kind::Unauthorized, format!("{why}. {CREATE}")).with_challenge(INVALID_TOKEN)
}

/// Refuses a token that the nodes have refused.
pub fn refused(why: &str) -> Error {
    Error::new(Kind::Unauthorized, format!("the cluster does not accept the token: {why}"))
        .with_challenge(INVALID_TOKEN)
}

/// Rewords an error for the holder of a token, which the nodes know only as a certificate.
pub fn reword(mut error: Error) -> Error {
    match error.code {
        Some(Code::Certificate) => return refused(&error.message),
        Some(Code::Denied) => {
            error.message.push_str(". The certificate is that of your token: see `ringhold http token create`")
        }
        _ => {}
    }
    if error.kind == Kind::Denied { error.with_challenge(INSUFFICIENT_SCOPE) } else { error }
}

#[cfg(test)]
mod tests {
    use hyper::header::WWW_AUTHENTICATE;

    use super::*;

    fn challenge(error: Error) -> String {
        let response = error.into_response();
        format!("{} {}", response.status().as_u16(), response.headers()[WWW_AUTHENTICATE].to_str().unwrap())
    }

    fn token(path: &str, headers: &[&str]) -> String {
        let request = headers.iter().fold(Request::get(path), |request, value| request.header(AUTHORIZATION, *value));
        token_of(&request.body(()).unwrap(), path.starts_with("/changes")).map_or_else(challenge, String::from)
    }

    #[test]
    fn a_request_has_exactly_one_token() {
        assert_eq!(token("/actors", &["bEARER  a-b"]), "a-b");
        assert_eq!(token("/changes/t?start=all&access_token=a%2Db", &["Basic eDp5"]), "a-b");
        assert_eq!(token("/actors?access_token=a", &["Basic eDp5"]), r#"401 Bearer realm="Ringhold""#);
        for (path, headers) in [
            ("/changes/t?access_token=a", &["Bearer a"][..]),
            ("/changes/t?access_token=a&access_token=b", &[]),
            ("/actors", &["Bearer a", "Bearer b"]),
        ] {
            assert_eq!(token(path, headers), r#"400 Bearer realm="Ringhold", error="invalid_request""#);
        }
    }

    #[test]
    fn refusals_of_the_nodes_have_a_challenge() {
        let of = |code| challenge(reword(Error::coded(code, "why")));
        assert_eq!(of(Code::Certificate), r#"401 Bearer realm="Ringhold", error="invalid_token""#);
        assert_eq!(of(Code::Denied), r#"403 Bearer realm="Ringhold", error="insufficient_scope""#);
    }
}
