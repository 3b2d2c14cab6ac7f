//! Loopback addresses, and HTTP requests to a node's health port.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};

use serde_json::Value;

use super::PATIENCE;

/// Returns an address that is free for UDP and TCP, and that no other test gets while this process lives.
///
/// Use it for a node whose address must be known before the node starts, or must survive a restart. An ephemeral port
/// would not work, because any socket may get it once it is released. These ports are below the ephemeral range.
pub fn free_address() -> SocketAddr {
    const FIRST: u16 = 20_000;
    const PORTS: u16 = 5_000;
    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let offset = (std::process::id() % 50) as u16 * 100;
    for port in (0..PORTS).map(|step| FIRST + (offset + step) % PORTS) {
        // A socket on a second port reserves this port against other threads and processes.
        let Ok(claim) = UdpSocket::bind(at(port + PORTS)) else { continue };
        if UdpSocket::bind(at(port)).is_ok() && TcpListener::bind(at(port)).is_ok() {
            std::mem::forget(claim);
            return at(port);
        }
    }
    panic!("none of the {PORTS} ports from {FIRST} on is free");
}

/// Sends these bytes to an HTTP server, and returns the status, the headers in lower case and the body.
pub fn http(address: SocketAddr, request: &str) -> (u16, String, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    // A server may refuse a request before it has read the whole request.
    let _ = stream.write_all(request.as_bytes());
    let mut answer = String::new();
    let _ = stream.read_to_string(&mut answer);
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no answer: {answer:?}"));
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, head.to_ascii_lowercase(), body.into())
}

/// Returns the status and the JSON of a page.
pub fn get(address: SocketAddr, path: &str) -> (u16, Value) {
    let (status, _, body) = http(address, &format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n"));
    (status, serde_json::from_str(&body).unwrap())
}
