//! The names under which the gateway is reached, and the web pages that may use it.
//!
//! A page can send requests to localhost, which `Origin` and `Sec-Fetch-Site` reveal. It can also have its own name resolve to
//! a loopback address (DNS rebinding), which `Host` reveals. With a login, `Host` does not matter: a browser never adds a token to a
//! request automatically.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS, HOST, HeaderMap, HeaderName,
    HeaderValue, ORIGIN, VARY,
};
use hyper::{Method, Request, StatusCode, Uri, Version};

use super::body::{self, Response};
use super::error::{Error, Kind};
use super::routes::ROUTES;

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// The scheme, host and port of a web page, as browsers write them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin(String);

impl Origin {
    /// Parses `SCHEME://HOST`, with an optional port. Apps and browser extensions have schemes of their own.
    pub fn parse(text: &str) -> Result<Origin, String> {
        match split_url(text) {
            Some((origin, path)) if path.is_empty() => Ok(origin),
            _ => Err("write a scheme and a host without a path or a wildcard, such as https://app.example.com".into()),
        }
    }
}

/// The URL under which a proxy serves the gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicUrl {
    origin: Origin,
    /// Empty, or a path without a final slash.
    prefix: String,
}

impl PublicUrl {
    /// Parses an `https` or `http` URL, with an optional path.
    pub fn parse(text: &str) -> Result<PublicUrl, String> {
        let is_web = |(origin, _): &(Origin, String)| matches!(origin.0.split_once(':'), Some(("http" | "https", _)));
        let (origin, prefix) =
            split_url(text).filter(is_web).ok_or("write a URL such as https://example.com/ringhold")?;
        // A proxy may or may not remove the prefix, so it must differ from the gateway's own paths.
        match prefix.split('/').nth(1).filter(|first| first.is_empty() || ROUTES.contains(first)) {
            Some(first) => Err(format!("the path cannot begin with `/{first}/`: choose another, such as /ringhold")),
            None => Ok(PublicUrl { origin, prefix }),
        }
    }

    pub(crate) fn is_https(&self) -> bool {
        self.origin.0.starts_with("https:")
    }

    pub(crate) fn is_local(&self) -> bool {
        self.origin.0.split_once("://").is_some_and(|(_, host)| is_local(host))
    }
}

impl fmt::Display for PublicUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.origin.0, self.prefix)
    }
}

/// Returns the origin of a URL, and its path without a final slash.
fn split_url(text: &str) -> Option<(Origin, String)> {
    let url = text.parse::<Uri>().ok().filter(|_| !text.contains(['?', '#', '@', '*']))?;
    let (scheme, host) = (url.scheme_str()?.to_ascii_lowercase(), url.authority()?.as_str().to_ascii_lowercase());
    let default_port = match scheme.as_str() {
        "http" => ":80",
        "https" => ":443",
        // Local files have the origin `null`, which any page can take on.
        "file" => return None,
        _ => "",
    };
    let host = host.strip_suffix(default_port).unwrap_or(&host);
    Some((Origin(format!("{scheme}://{host}")), url.path().trim_end_matches('/').into()))
}

/// How the gateway is deployed.
#[derive(Default)]
pub struct Site {
    pub has_login: bool,
    pub is_https: bool,
    pub public_url: Option<PublicUrl>,
    pub allowed_origins: Vec<Origin>,
}

impl Site {
    /// Returns the path of the public URL, which is empty or begins with a slash.
    pub fn prefix(&self) -> &str {
        self.public_url.as_ref().map_or("", |url| url.prefix.as_str())
    }

    /// Removes the prefix from a path, unless the proxy has done so.
    pub fn local_path<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(self.prefix()).filter(|rest| rest.is_empty() || rest.starts_with('/')).unwrap_or(path)
    }

    /// Returns the base URL for the sender of a request.
    pub fn url(&self, headers: &HeaderMap) -> String {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
        self.public_url.as_ref().map_or_else(|| format!("{}{host}", self.scheme()), PublicUrl::to_string)
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_https { "https://" } else { "http://" }
    }

    /// Checks where a request comes from. Returns its origin if that is one of the allowed other origins.
    pub fn check<B>(&self, request: &Request<B>) -> Result<Option<HeaderValue>, Error> {
        let refuse = |why: String| Err(Error::new(Kind::Forbidden, why));
        let headers = request.headers();
        let mut hosts = headers.get_all(HOST).iter();
        let host = match (hosts.next(), hosts.next()) {
            (Some(host), None) => String::from_utf8_lossy(host.as_bytes()),
            // The health checks of some load balancers.
            (None, _) if self.has_login && request.version() == Version::HTTP_10 => "".into(),
            _ => return Err(Error::invalid("a request needs exactly one header `Host`, such as `Host: localhost`")),
        };
        let target = request.uri().authority().map(|authority| authority.as_str());
        if let Some(other) = [&*host].into_iter().chain(target).find(|host| !self.has_login && !is_local(host)) {
            return refuse(format!(
                "the host `{other}` is not served without --login: use localhost, 127.0.0.1 or [::1] in the URL"
            ));
        }
        let mut allowed = None;
        for value in headers.get_all(ORIGIN) {
            let origin = String::from_utf8_lossy(value.as_bytes());
            let is_it = |known: &Origin| known.0.eq_ignore_ascii_case(&origin);
            let is_direct = origin.strip_prefix(self.scheme()).is_some_and(|name| name.eq_ignore_ascii_case(&host));
            if self.allowed_origins.iter().any(is_it) {
                allowed = Some(value.clone());
            } else if !is_direct && !self.public_url.as_ref().is_some_and(|url| is_it(&url.origin)) {
                return refuse(format!(
                    "pages of the origin `{origin}` may not use this server: add it with --allow-origin, or with \
                     --public-url if a proxy serves the gateway there"
                ));
            }
        }
        let is_foreign = headers.get_all(FETCH_SITE).iter().any(|site| site != "same-origin" && site != "none");
        if is_foreign && allowed.is_none() && !self.follows_link_to_root(request) {
            return refuse(
                "pages of other sites may not use this server: send the request from a program, or type the URL into \
                 the address bar"
                    .into(),
            );
        }
        Ok(allowed)
    }

    /// Returns whether the browser navigates to `/`. That changes nothing, and the other site cannot read the page.
    fn follows_link_to_root<B>(&self, request: &Request<B>) -> bool {
        let has = |name, value| request.headers().get(name).is_some_and(|found| found == value);
        let is_root = request.method() == Method::GET && matches!(self.local_path(request.uri().path()), "" | "/");
        is_root && has("sec-fetch-mode", "navigate") && has("sec-fetch-dest", "document")
    }
}

/// Answers the CORS preflight of an allowed origin. Its pages may send any header, like any other client.
pub fn preflight(request: &HeaderMap) -> Response {
    let mut response = body::empty(StatusCode::NO_CONTENT);
    let headers = response.headers_mut();
    let known = HeaderValue::from_static(
        "authorization, content-type, idempotency-key, last-event-id, traceparent, tracestate",
    );
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET, HEAD, POST, DELETE"));
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, request.get(ACCESS_CONTROL_REQUEST_HEADERS).cloned().unwrap_or(known));
    headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("600"));
    response
}

/// Lets the pages of an allowed origin read a response.
pub fn allow(origin: HeaderValue, headers: &mut HeaderMap) {
    let exposed = "allow, retry-after, ringhold-at-us, ringhold-matching, www-authenticate";
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(exposed));
    headers.insert(VARY, HeaderValue::from_static("origin"));
}

/// Returns whether a host, with or without a port, names this machine regardless of DNS.
fn is_local(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    match name.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
        Some(ip) => ip.parse().is_ok_and(|ip: Ipv6Addr| ip.is_loopback()),
        None => name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(site: &Site, path: &str, headers: &[(&str, &str)]) -> Result<Option<HeaderValue>, Error> {
        let request = headers.iter().fold(Request::get(path), |request, (name, value)| request.header(*name, *value));
        site.check(&request.body(()).unwrap())
    }

    fn passes(path: &str, headers: &[(&str, &str)]) -> bool {
        check(&Site::default(), path, headers).is_ok()
    }

    #[test]
    fn only_names_of_this_machine_are_served() {
        for host in ["localhost", "LocalHost:1", "127.0.0.1:7481", "127.8.9.1", "[::1]", "[::1]:7481"] {
            assert!(passes("/", &[("host", host)]), "{host}");
        }
        for host in
            ["", "example.com", "localhost.example.com", "127.0.0.1.example.com:80", "0.0.0.0", "[::]", "localhost:x"]
        {
            assert!(!passes("/", &[("host", host)]), "{host}");
        }
        assert!(!passes("/", &[]) && !passes("/", &[("host", "localhost"), ("host", "example.com")]));
        assert!(!passes("http://example.com/", &[("host", "localhost")]));
    }

    #[test]
    fn other_sites_may_only_link_to_the_root() {
        let host = ("host", "localhost:7481");
        assert!(passes("/actors", &[host, ("origin", "http://localhost:7481"), ("sec-fetch-site", "same-origin")]));
        for origin in
            ["null", "http://localhost:3000", "http://localhost", "https://localhost:7481", "http://example.com"]
        {
            assert!(!passes("/actors", &[host, ("origin", origin)]), "{origin}");
        }
        for site in ["cross-site", "same-site"] {
            let link =
                |dest| [host, ("sec-fetch-site", site), ("sec-fetch-mode", "navigate"), ("sec-fetch-dest", dest)];
            assert!(passes("/", &link("document")));
            assert!(!passes("/", &link("iframe")) && !passes("/actors", &link("document")));
        }
    }

    #[test]
    fn a_deployed_gateway_serves_any_host_but_only_its_origins() {
        let site = Site {
            has_login: true,
            is_https: false,
            public_url: Some(PublicUrl::parse("https://Example.com:443/ringhold/").unwrap()),
            allowed_origins: vec![Origin::parse("https://app.example.com/").unwrap()],
        };
        assert_eq!(site.url(&HeaderMap::new()), "https://example.com/ringhold");
        let from = |origin| check(&site, "/actors", &[("host", "gateway:7481"), ("origin", origin)]);
        assert_eq!(from("https://example.com").unwrap(), None);
        assert_eq!(from("https://app.example.com").unwrap().unwrap(), "https://app.example.com");
        for origin in ["http://example.com", "https://app.example.com:8443", "https://app.example.com.test", "null"] {
            assert!(from(origin).is_err(), "{origin}");
        }
        for (path, local) in [("/ringhold/a", "/a"), ("/a", "/a"), ("/ringhold", ""), ("/ringholder", "/ringholder")] {
            assert_eq!(site.local_path(path), local);
        }
    }

    #[test]
    fn apps_and_extensions_can_be_allowed() {
        for origin in ["capacitor://localhost", "tauri://localhost", "chrome-extension://abcdefghijklmnop"] {
            let site = Site { allowed_origins: vec![Origin::parse(origin).unwrap()], ..Site::default() };
            let from = |origin| check(&site, "/actors", &[("host", "localhost"), ("origin", origin)]);
            assert_eq!(from(origin).unwrap().unwrap(), origin);
            assert!(from("other://localhost").is_err());
        }
    }

    #[test]
    fn wrong_urls_and_origins_are_refused() {
        for wrong in ["", "example.com", "ftp://a", "https://a/b?c", "https://me@a", "https://a/actors", "https://a//b"]
        {
            assert!(PublicUrl::parse(wrong).is_err(), "{wrong}");
        }
        for wrong in
            ["*", "null", "file://localhost", "localhost:3000", "https://*.example.com", "https://example.com/app"]
        {
            assert!(Origin::parse(wrong).is_err(), "{wrong}");
        }
    }
}
