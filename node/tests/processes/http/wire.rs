//! An HTTP/1.1 client that exposes a detail that libraries hide: whether a chunked body is complete or truncated.

use std::io::{BufRead, BufReader, Read, Write};

use serde_json::Value;

pub fn request(method: &str, path: &str, headers: &str, body: &str) -> String {
    format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n{headers}\r\n{body}", body.len())
}

/// A response whose body is still to be read.
pub struct Answer {
    pub status: u16,
    headers: Vec<String>,
    reader: BufReader<Box<dyn Read>>,
    /// The part of an event stream that has been read but not yet returned.
    unread: String,
}

impl Answer {
    pub fn to(mut stream: impl Read + Write + 'static, request: &str) -> Answer {
        // The server may refuse a large body and stop reading it. Its answer can still be read.
        let _ = stream.write_all(request.as_bytes());
        let mut reader = BufReader::new(Box::new(stream) as Box<dyn Read>);
        let headers: Vec<String> =
            reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let status = headers.first().expect("an answer").split(' ').nth(1).unwrap().parse().unwrap();
        Answer { status, headers, reader, unread: String::new() }
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let mut fields = self.headers.iter().filter_map(|line| line.split_once(": "));
        fields.find(|(found, _)| found.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    fn exactly(&mut self, count: usize) -> Option<String> {
        let mut bytes = vec![0; count];
        self.reader.read_exact(&mut bytes).ok()?;
        Some(String::from_utf8(bytes).unwrap())
    }

    /// Returns the next chunk, which is empty at the end of the body, or `None` if the connection has closed.
    fn chunk(&mut self) -> Option<String> {
        let size = usize::from_str_radix(&self.reader.by_ref().lines().next()?.ok()?, 16).ok()?;
        self.exactly(size + 2)?.strip_suffix("\r\n").map(String::from)
    }

    /// Returns the rest of the body, or `None` if the body was truncated.
    pub fn rest(&mut self) -> Option<String> {
        if let Some(length) = self.header("content-length") {
            return self.exactly(length.parse().unwrap());
        }
        let mut body = String::new();
        loop {
            match self.chunk()? {
                last if last.is_empty() => return Some(body),
                chunk => body.push_str(&chunk),
            }
        }
    }

    #[track_caller]
    pub fn text(mut self, status: u16) -> String {
        let body = self.rest().expect("a whole body");
        assert_eq!((self.status, self.header("x-content-type-options")), (status, Some("nosniff")), "{body}");
        body
    }

    #[track_caller]
    pub fn json(self, status: u16) -> Value {
        serde_json::from_str(&self.text(status)).unwrap()
    }

    #[track_caller]
    pub fn lines(self) -> Vec<Value> {
        self.text(200).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Checks that the response is an error that contains these words, and returns the error.
    #[track_caller]
    pub fn fails(self, status: u16, kind: &str, words: &str) -> Value {
        assert_eq!(self.header("retry-after").is_some(), matches!(self.status, 429 | 503));
        let error = self.json(status)["error"].take();
        assert!(error["kind"] == kind && error["message"].as_str().unwrap().contains(words), "{error}");
        error
    }

    /// Returns the id and the data of the next event with this name. Only `progress` and `behind` may come before it.
    #[track_caller]
    pub fn event(&mut self, name: &str) -> (Option<String>, Value) {
        assert_eq!((self.status, self.header("content-type")), (200, Some("text/event-stream")));
        loop {
            let Some(end) = self.unread.find("\n\n") else {
                let chunk = self.chunk().filter(|chunk| !chunk.is_empty()).expect("more events");
                self.unread.push_str(&chunk);
                continue;
            };
            let event: String = self.unread.drain(..end + 2).collect();
            let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
            if field("event: ") == Some(name) {
                return (field("id: ").map(String::from), serde_json::from_str(field("data: ").unwrap()).unwrap());
            }
            assert!(matches!(field("event: "), None | Some("progress" | "behind")), "not `{name}`: {event}");
        }
    }
}
