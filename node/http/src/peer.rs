//! Finds the user at the other end of a TCP connection within this machine, with Linux's `sock_diag`.

use std::io::{self, Read};
use std::net::SocketAddr;

use netlink_packet_core::{NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP};
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, SocketId, StateFlags};
use socket2::{Domain, Socket, Type};

/// Matches any socket with the given addresses.
const NO_COOKIE: [u8; 8] = [0xff; 8];

/// Returns the id of the user who has connected from one local address to another.
///
/// # Errors
/// If that socket is closed or in another network namespace, or the kernel refuses the question.
pub fn user(from: SocketAddr, to: SocketAddr) -> io::Result<u32> {
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST;
    let socket_id = SocketId {
        source_address: from.ip(),
        source_port: from.port(),
        destination_address: to.ip(),
        destination_port: to.port(),
        interface_id: 0,
        cookie: NO_COOKIE,
    };
    let family = if from.is_ipv4() { AF_INET } else { AF_INET6 };
    let request = InetRequest {
        family,
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id,
    };
    let mut request = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    request.finalize();
    let mut buffer = [0; 1_024];
    request.serialize(&mut buffer[..request.buffer_len()]);

    // The kernel answers before `send` returns, so nothing blocks.
    let kind = Type::DGRAM.nonblocking();
    let mut kernel = Socket::new(Domain::from(libc::AF_NETLINK), kind, Some(libc::NETLINK_SOCK_DIAG.into()))?;
    kernel.send(&buffer[..request.buffer_len()])?;
    let length = kernel.read(&mut buffer)?;
    let found = match NetlinkMessage::deserialize(&buffer[..length]).map_err(io::Error::other)?.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(response)) => response.header,
        NetlinkPayload::Error(error) => return Err(error.to_io()),
        _ => return Err(io::Error::other("unexpected answer from the kernel")),
    };
    // A closed socket seems to belong to root. Without a connected socket, the kernel reports one that listens at that port.
    if found.inode == 0 || found.socket_id.destination_port != to.port() {
        return Err(io::Error::other("the sender has closed the connection"));
    }
    Ok(found.uid)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_an_open_socket_has_a_user() {
        // A machine may lack IPv6.
        for listener in [TcpListener::bind("127.0.0.1:0").unwrap()].into_iter().chain(TcpListener::bind("[::1]:0")) {
            let to = listener.local_addr().unwrap();
            let client = TcpStream::connect(to).unwrap();
            let (_server, from) = listener.accept().unwrap();
            client.shutdown(std::net::Shutdown::Write).unwrap();
            assert_eq!(user(from, to).unwrap(), rustix::process::geteuid().as_raw());
            drop(client);
            assert!(user(from, to).is_err());
            assert!(user(to, SocketAddr::new(to.ip(), 1)).is_err(), "a listener is no sender");
        }
    }
}
