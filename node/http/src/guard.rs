//! Keeps web pages of other sites from using the server through the user's browser.
//!
//! A page can send requests to localhost, which `Origin` and `Sec-Fetch-Site` reveal. It can also have its own name resolve to
//! a loopback address (DNS rebinding), which `Host` reveals.

use std::net::{Ipv4Addr, Ipv6Addr};

use hyper::header::{HOST, HeaderName, ORIGIN};
use hyper::{Method, Request};

use super::error::{Error, Kind};

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

pub fn check<B>(request: &Request<B>) -> Result<(), Error> {
    let refuse = |why: String| Err(Error::new(Kind::Forbidden, why));
    let headers = request.headers();
    let mut hosts = headers.get_all(HOST).iter();
    let (Some(host), None) = (hosts.next(), hosts.next()) else {
        return Err(Error::invalid("a request needs exactly one header `Host`, such as `Host: localhost`"));
    };
    let host = String::from_utf8_lossy(host.as_bytes());
    let target = request.uri().authority().map(|authority| authority.as_str());
    if let Some(other) = [&*host].into_iter().chain(target).find(|host| !is_local(host)) {
        return refuse(format!("the host `{other}` is not served: use localhost, 127.0.0.1 or [::1] in the URL"));
    }
    for origin in headers.get_all(ORIGIN) {
        let origin = String::from_utf8_lossy(origin.as_bytes());
        if !origin.strip_prefix("http://").is_some_and(|origin| origin.eq_ignore_ascii_case(&host)) {
            return refuse(format!("pages of the origin `{origin}` may not use this server: {FROM_A_SERVER}"));
        }
    }
    let is_foreign = headers.get_all(FETCH_SITE).iter().any(|site| site != "same-origin" && site != "none");
    if is_foreign && !follows_link_to_root(request) {
        return refuse(format!("pages of other sites may not use this server: {FROM_A_SERVER}"));
    }
    Ok(())
}

const FROM_A_SERVER: &str = "send the request from a program, or type the URL into the address bar";

/// Returns whether a host, with or without a port, names this machine regardless of DNS.
fn is_local(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    match name.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
        Some(ip) => ip.parse().is_ok_and(|ip: Ipv6Addr| ip.is_loopback()),
        None => name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback()),
    }
}

/// Returns whether the browser navigates to `/`. That changes nothing, and the other site cannot read the page.
fn follows_link_to_root<B>(request: &Request<B>) -> bool {
    let has = |name, value| request.headers().get(name).is_some_and(|found| found == value);
    let is_root = request.method() == Method::GET && request.uri().path() == "/";
    is_root && has("sec-fetch-mode", "navigate") && has("sec-fetch-dest", "document")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passes(path: &str, headers: &[(&str, &str)]) -> bool {
        let request = headers.iter().fold(Request::get(path), |request, (name, value)| request.header(*name, *value));
        check(&request.body(()).unwrap()).is_ok()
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
}
