//! The parameters of a URL.

use std::borrow::Cow;
use std::time::Duration;

use hyper::Uri;
use percent_encoding::percent_decode_str;
use ringhold_actor::json::TypeNames;
use ringhold_actor::suggest;
use ringhold_client::client::admin::Admin;
use ringhold_client::client::dynamic::check_other_tenant;
use ringhold_client::client::text::duration;

use super::error::Error;

/// The longest that a request may wait for the cluster.
const TIMEOUT_MAX: Duration = Duration::from_secs(3_600);

pub struct Query(Vec<(&'static str, String)>);

impl Query {
    /// Reads the parameters. Each must be one of `known`, and appear once: a misspelt filter must not select everything.
    pub fn parse(uri: &Uri, known: &[&'static str]) -> Result<Query, Error> {
        let mut query = Query(Vec::new());
        for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let pair = pair.replace('+', " ");
            let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
            let name = decode(name)?;
            let Some(name) = known.iter().find(|known| **known == name) else {
                let hint = if known.is_empty() {
                    "the path takes no parameters".into()
                } else {
                    suggest::hint(&name, known.iter().copied())
                };
                return Err(Error::invalid(format!("this path has no parameter `{name}`; {hint}")));
            };
            if query.text(name).is_some() {
                return Err(wrong(name, "the parameter is given twice: remove one"));
            }
            query.0.push((name, decode(value)?.into_owned()));
        }
        Ok(query)
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_str())
    }

    /// Converts a parameter, if it is present. The error of `parse` should describe the valid values.
    pub fn value<T, E: ToString>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, Error> {
        self.text(name).map(parse).transpose().map_err(|why| wrong(name, &why.to_string()))
    }

    pub fn number(&self, name: &str) -> Result<Option<u64>, Error> {
        self.value(name, |text| text.parse().map_err(|_| format!("`{text}` is not a non-negative integer")))
    }

    /// Returns whether a switch is on. Its name alone turns it on.
    pub fn flag(&self, name: &str) -> Result<bool, Error> {
        let parse =
            |text: &str| if text.is_empty() { Ok(true) } else { text.parse().map_err(|_| "write true or false") };
        Ok(self.value(name, parse)?.unwrap_or(false))
    }

    /// Applies the parameter `integers`, which chooses how the response writes 64-bit integers.
    pub fn names(&self, names: &TypeNames) -> Result<TypeNames, Error> {
        let parse = |text: &str| match text {
            "number" => Ok(names.clone()),
            "string" => Ok(names.clone().with_string_integers()),
            _ => Err("write number or string"),
        };
        Ok(self.value("integers", parse)?.unwrap_or_else(|| names.clone()))
    }

    /// Returns the parameter `timeout`, or else the default.
    pub fn timeout(&self, default: Duration) -> Result<Duration, Error> {
        let parse = |text: &str| match duration(text)? {
            limit if limit > TIMEOUT_MAX => Err("write at most 60m".to_owned()),
            limit => Ok(limit),
        };
        Ok(self.value("timeout", parse)?.unwrap_or(default))
    }

    /// Returns the parameter `key`, or else the key in the path. Browsers remove `.` and `..` from paths, however they are encoded.
    pub fn key<'a>(&'a self, in_path: &'a str) -> Result<&'a str, Error> {
        match self.text("key") {
            Some(_) if in_path != "-" => Err(wrong("key", "the path has a key too: write `-` in its place")),
            key => Ok(key.unwrap_or(in_path)),
        }
    }

    /// Checks the parameter `tenant`. Returns `None` for the client's own tenant.
    pub async fn other_tenant(&self, admin: &Admin) -> Result<Option<&str>, Error> {
        let Some(name) = self.text("tenant") else { return Ok(None) };
        let tenancy = admin.tenancy().await?;
        check_other_tenant(&tenancy, name).map_err(|error| Error::from(error).with("parameter", "tenant"))?;
        Ok((name != tenancy.own).then_some(name))
    }
}

fn wrong(name: &str, why: &str) -> Error {
    Error::invalid(format!("the parameter `{name}`: {why}")).with("parameter", name)
}

/// Decodes a part of a URL.
pub fn decode(text: &str) -> Result<Cow<'_, str>, Error> {
    let is_escape =
        |rest: &str| rest.get(..2).is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let decoded = percent_decode_str(text).decode_utf8().ok().filter(|_| text.split('%').skip(1).all(is_escape));
    decoded.ok_or_else(|| {
        Error::invalid(format!("`{text}` in the URL is not percent-encoded UTF-8; a `%` itself is `%25`"))
    })
}
