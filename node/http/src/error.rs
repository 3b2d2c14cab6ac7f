//! Errors of requests, with their statuses and JSON bodies.

use hyper::StatusCode;
use hyper::header::{ALLOW, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use ringhold_client::client::dynamic::{BadMessage, lacking_json};
use ringhold_client::client::text::{detail_fields, explain, explain_ask};
use ringhold_client::client::{self, AskError, Code, Retry, TableError};
use ringhold_wire::secret::redacted;
use serde_json::{Value, json};

use super::body::{self, Response};

/// Declares [`Kind`] from a table of words, statuses and meanings, which the OpenAPI document lists too.
macro_rules! kinds {
    ($($kind:ident $word:literal $status:ident $meaning:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Kind {
            $(#[doc = $meaning] $kind,)*
        }

        /// The word, status and meaning of each [`Kind`], in its order.
        pub const KINDS: &[(&str, StatusCode, &str)] = &[$(($word, StatusCode::$status, $meaning),)*];

        impl Kind {
            fn of(code: Code) -> Kind {
                let mut kinds = [$(($word, Kind::$kind),)*].into_iter();
                kinds.find(|(word, _)| *word == code.http_kind()).map_or(Kind::Failed, |(_, kind)| kind)
            }
        }
    };
}

kinds! {
    Invalid "invalid" BAD_REQUEST "A key, a message or a parameter is wrong. Nothing was sent.",
    Unauthorized "unauthorized" UNAUTHORIZED "The token is missing, invalid, expired or revoked.",
    Forbidden "forbidden" FORBIDDEN "The request names another host, or comes from a page of another site, or from another user while there is no login.",
    Denied "denied" FORBIDDEN "The role or the tenant of the token, or of the gateway's certificate, does not allow it.",
    NotFound "not_found" NOT_FOUND "There is no such path.",
    UnknownType "unknown_type" NOT_FOUND "The cluster has no such actor type.",
    NoActor "no_actor" NOT_FOUND "The actor does not exist.",
    Method "method" METHOD_NOT_ALLOWED "The path takes another method.",
    Slow "slow" REQUEST_TIMEOUT "The body did not arrive in time.",
    Conflict "conflict" CONFLICT "The cluster cannot do it as it is set up, for example without checkpoints.",
    TooLarge "too_large" PAYLOAD_TOO_LARGE "The body is too large. Nothing was sent.",
    UrlTooLong "url_too_long" URI_TOO_LONG "The URL is too long. Nothing was sent.",
    Encoding "encoding" UNSUPPORTED_MEDIA_TYPE "The body is compressed. Nothing was sent.",
    Fault "fault" UNPROCESSABLE_ENTITY "The actor faulted or gave no reply, or its device failed.",
    KeyReused "key_reused" UNPROCESSABLE_ENTITY "The idempotency key was used for another message or batch. This one was not handled.",
    Overloaded "overloaded" TOO_MANY_REQUESTS "A node is overloaded, or a quota is used up. The message was not handled.",
    HeadersTooLarge "headers_too_large" REQUEST_HEADER_FIELDS_TOO_LARGE "The headers are too large. Nothing was sent.",
    Failed "failed" BAD_GATEWAY "A node refuses `ringhold http`, or its answer cannot be read.",
    Unreachable "unreachable" SERVICE_UNAVAILABLE "No node, or no connection, is available now. The message was not handled.",
    Deadline "deadline" GATEWAY_TIMEOUT "No answer came in time. The message may still be handled.",
    Lost "connection_lost" GATEWAY_TIMEOUT "The connection to a node was lost. The message may have been handled.",
}

#[derive(Clone, Debug)]
pub struct Error {
    pub kind: Kind,
    pub message: String,
    /// Set if the error comes from the cluster or its client.
    pub code: Option<Code>,
    /// The value of `WWW-Authenticate`, if the error concerns the token.
    challenge: Option<&'static str>,
    /// Further fields for programs.
    details: Vec<(String, Value)>,
}

impl Error {
    pub fn new(kind: Kind, message: impl Into<String>) -> Error {
        Error { kind, message: message.into(), code: None, challenge: None, details: Vec::new() }
    }

    /// Creates the error that the table of [`Code`]s prescribes.
    pub fn coded(code: Code, message: impl Into<String>) -> Error {
        let error = Error { code: Some(code), ..Error::new(Kind::of(code), message) };
        error.with("code", code.name()).with("retry_safe", code.is_retry_safe())
    }

    pub fn invalid(message: impl Into<String>) -> Error {
        Error::new(Kind::Invalid, message)
    }

    /// Refuses a method. `allowed` lists the path's methods.
    pub fn method(method: &hyper::Method, allowed: &'static str) -> Error {
        Error::new(Kind::Method, format!("this path does not take {method}: use {allowed}")).with("allow", allowed)
    }

    /// Adds a field for programs.
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Error {
        self.details.push((name.into(), value.into()));
        self
    }

    pub fn with_challenge(self, challenge: &'static str) -> Error {
        Error { challenge: Some(challenge), ..self }
    }

    pub fn status(&self) -> StatusCode {
        KINDS[self.kind as usize].1
    }

    /// Returns whether a request that only reads may succeed later without a change.
    pub fn is_temporary(&self) -> bool {
        // The gateway adopts a type's new layout automatically.
        matches!(self.kind, Kind::Overloaded | Kind::Unreachable | Kind::Deadline | Kind::Lost)
            || self.code.is_some_and(|code| code.retry() != Retry::Useless || code == Code::StateLayout)
    }

    pub fn to_json(&self) -> Value {
        let (word, status, _) = KINDS[self.kind as usize];
        let mut error = json!({"kind": word, "status": status.as_u16(), "message": redacted(&self.message)});
        error.as_object_mut().expect("made as one").extend(self.details.iter().cloned());
        error
    }

    pub fn into_response(self) -> Response {
        let error = self.to_json();
        let allowed = error["allow"].as_str().and_then(|allowed| HeaderValue::from_str(allowed).ok());
        let mut response = body::json(&json!({"error": error}));
        *response.status_mut() = self.status();
        response.headers_mut().extend(allowed.map(|allowed| (ALLOW, allowed)));
        if matches!(self.kind, Kind::Overloaded | Kind::Unreachable) {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response.headers_mut().extend(self.challenge.map(|value| (WWW_AUTHENTICATE, HeaderValue::from_static(value))));
        response
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Error {
        Error::coded(error.code(), explain(&error))
    }
}

impl From<AskError> for Error {
    fn from(error: AskError) -> Error {
        let mut coded = Error::coded(error.code(), explain_ask(&error));
        coded.details.extend(detail_fields(&error.detail()));
        coded
    }
}

impl From<TableError> for Error {
    fn from(error: TableError) -> Error {
        match &error {
            TableError::Client(error) => error.clone().into(),
            TableError::Query(_) | TableError::Cursor(_) => Error::coded(error.code(), error.to_string()),
            TableError::Incomplete(lacking) => {
                Error::coded(error.code(), error.to_string()).with("lacking", lacking_json(lacking))
            }
        }
    }
}

impl From<BadMessage> for Error {
    fn from(BadMessage { text, details }: BadMessage) -> Error {
        let mut error = Error::coded(Code::InvalidArgument, text);
        error.details.extend(details.as_object().cloned().into_iter().flatten());
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_the_status_and_kind_of_its_table() {
        for &code in Code::ALL {
            let error = Error::coded(code, "why");
            let expected = json!({
                "kind": code.http_kind(), "status": code.http_status(), "message": "why",
                "code": code.name(), "retry_safe": code.is_retry_safe(),
            });
            assert_eq!(error.to_json(), expected);
            assert_eq!(error.into_response().status().as_u16(), code.http_status());
        }
    }
}
