//! The socket to listen at: a TCP port, or a socket in the file system.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use ringhold_client::client::{Code, Error, Failed};
use rustix::fs::Mode;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener, UnixStream};

use super::stall::WriteTimeout;

/// The most unsent bytes that the kernel holds for a connection. With its default of megabytes, a slow reader would free no room
/// for minutes, and look like a stalled one.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 32 << 10;

/// An address to listen at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listen {
    /// An IP address and a port.
    Tcp(SocketAddr),
    /// A Unix socket that only the same user can open.
    Unix(PathBuf),
}

impl Listen {
    /// Parses `IP:PORT`, `localhost:PORT` or `unix:PATH`. The error lists these forms.
    pub fn parse(text: &str) -> Result<Listen, String> {
        const FORMS: &str = "write 127.0.0.1:PORT, 0.0.0.0:PORT, [::1]:PORT or unix:PATH";
        if let Some(path) = text.strip_prefix("unix:").filter(|path| !path.is_empty()) {
            return Ok(Listen::Unix(path.into()));
        }
        let address = match text.strip_prefix("localhost:") {
            Some(port) => port.parse().ok().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))),
            None => text.parse().ok(),
        };
        address.map(Listen::Tcp).ok_or_else(|| FORMS.into())
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Listen::Tcp(address) => address.fmt(f),
            Listen::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

/// A connection of either kind.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub enum Listener {
    Tcp(TcpListener, SocketAddr),
    Unix(UnixListener, SocketFile),
}

impl Listener {
    pub async fn bind(listen: &Listen) -> Result<Listener, Error> {
        let bound = match listen {
            Listen::Tcp(address) => bind_tcp(*address).await,
            Listen::Unix(path) => bind_unix(path).await,
        };
        bound.map_err(|why| {
            let text = format!("cannot listen at {listen}: {why}. Name another address with --listen");
            Error::Failed(Failed::new(Code::ClientSetup, text))
        })
    }

    /// Returns the address, with the port that the system has chosen.
    pub fn address(&self) -> Listen {
        match self {
            Listener::Tcp(_, address) => Listen::Tcp(*address),
            Listener::Unix(_, file) => Listen::Unix(file.path.clone()),
        }
    }

    /// Returns a connection. One over TCP comes with its remote and its local address.
    pub async fn accept(&self) -> io::Result<(Box<dyn Stream>, Option<(SocketAddr, SocketAddr)>)> {
        match self {
            Listener::Tcp(listener, local) => {
                let (stream, remote) = listener.accept().await?;
                stream.set_nodelay(true)?;
                // Some sandboxes lack the option.
                #[cfg(target_os = "linux")]
                let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
                Ok((Box::new(WriteTimeout::new(stream)), Some((remote, *local))))
            }
            Listener::Unix(listener, _) => Ok((Box::new(WriteTimeout::new(listener.accept().await?.0)), None)),
        }
    }
}

async fn bind_tcp(address: SocketAddr) -> io::Result<Listener> {
    let listener = TcpListener::bind(address).await?;
    let address = listener.local_addr()?;
    Ok(Listener::Tcp(listener, address))
}

async fn bind_unix(path: &Path) -> io::Result<Listener> {
    match fs::symlink_metadata(path) {
        Ok(found) if !found.file_type().is_socket() => {
            return Err(io::Error::other("the file exists, and is not a socket"));
        }
        Ok(_) => match UnixStream::connect(path).await {
            Ok(_) => return Err(io::Error::other("another process listens there")),
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path)?,
            Err(error) => return Err(error),
        },
        Err(_) => {}
    }
    // Changing the mode afterwards would let other users connect meanwhile. No other thread creates files now.
    let mask = rustix::process::umask(Mode::from_raw_mode(0o177));
    let listener = UnixListener::bind(path);
    rustix::process::umask(mask);
    let listener = listener?;
    Ok(Listener::Unix(listener, SocketFile { path: path.into(), inode: fs::symlink_metadata(path)?.ino() }))
}

/// Removes the file of a socket when dropped, unless another has taken its place.
pub struct SocketFile {
    path: PathBuf,
    inode: u64,
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if fs::symlink_metadata(&self.path)
            .is_ok_and(|found| found.file_type().is_socket() && found.ino() == self.inode)
        {
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_and_socket_files_are_accepted() {
        for local in ["127.0.0.1:0", "0.0.0.0:80", "[::1]:7481", "unix:a/b.sock"] {
            assert_eq!(Listen::parse(local).unwrap().to_string(), local);
        }
        assert_eq!(Listen::parse("localhost:1"), Listen::parse("127.0.0.1:1"));
        for wrong in ["", "7481", "unix:", "localhost:x", "example.com:80"] {
            assert!(Listen::parse(wrong).unwrap_err().starts_with("write 127.0.0.1:PORT"), "{wrong}");
        }
    }
}
