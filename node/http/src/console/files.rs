//! The files of the page, which are compiled into the binary from `node/http/console`.

use std::io::Read;
use std::sync::OnceLock;

use flate2::Compression;
use flate2::bufread::GzEncoder;
use hyper::header::{CONTENT_ENCODING, CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY};

use crate::accept;
use crate::body::{self, Request, Response};

/// The page loads its own files and nothing else, cannot be framed, and cannot turn text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
                      trusted-types 'none'";

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../console/", $name))),)*]
    };
}

const FILES: &[(&str, &str)] = files! {
    "actor.js" "actors.js" "api.js" "audit.js" "chart.js" "cluster.js" "consumers.js" "dialog.js" "diff.js" "dom.js"
    "editors.js" "events.js" "form.js" "format.js" "index.html" "json.js" "keys.js" "letters.js" "live.js" "login.js"
    "main.js" "messages.js" "node.js" "operate.js" "program.js" "schemas.js" "shards.js" "source.js" "style.css"
    "trace.js" "types.js" "values.js" "views.css"
};

/// Returns the page, if the client accepts HTML.
pub fn page(request: &Request) -> Option<Response> {
    accept::names(request.headers(), "text/html").then(|| file("index.html", request)).flatten()
}

pub fn file(name: &str, request: &Request) -> Option<Response> {
    static COMPRESSED: [OnceLock<Vec<u8>>; FILES.len()] = [const { OnceLock::new() }; FILES.len()];
    let index = FILES.iter().position(|(known, _)| *known == name)?;
    let text = FILES[index].1.as_bytes();
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    let is_compressed = accept::takes_gzip(request.headers());
    let mut response =
        body::whole(content_type, if is_compressed { COMPRESSED[index].get_or_init(|| gzip(text)) } else { text });
    response.headers_mut().extend(is_compressed.then_some((CONTENT_ENCODING, HeaderValue::from_static("gzip"))));
    response.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response.headers_mut().insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Some(response)
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut compressed = Vec::new();
    GzEncoder::new(text, Compression::default()).read_to_end(&mut compressed).expect("reading memory cannot fail");
    compressed
}
