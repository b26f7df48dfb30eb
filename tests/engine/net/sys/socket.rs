//! Connections to the servers in `servers/`.

use std::io;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::path::Path;
use std::thread::may_switch;

use super::below;
use super::files::{self, File};
use crate::servers::{self, ConnectionId};

#[derive(Debug)]
pub struct Socket {
    fd: RawFd,
    connection: ConnectionId,
}

impl Socket {
    pub fn connect_tcp(address: &SocketAddr) -> io::Result<Socket> {
        may_switch();
        let connection = servers::connect(address);
        Ok(Socket { fd: files::open(File::Socket(connection)), connection })
    }

    pub fn connect_unix(_path: &Path) -> io::Result<Socket> {
        Err(io::ErrorKind::NotFound.into())
    }

    pub fn is_connected(&self) -> io::Result<bool> {
        may_switch();
        servers::is_connected(self.connection)
    }

    pub fn receive_append(&self, into: &mut Vec<u8>, max: usize) -> io::Result<usize> {
        may_switch();
        servers::receive(self.connection, into, max)
    }

    /// The send buffer is sometimes almost full.
    pub fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        may_switch();
        let accepted = if below(32) == 0 { bytes.len().div_ceil(2) } else { bytes.len() };
        servers::send(self.connection, &bytes[..accepted])?;
        Ok(accepted)
    }

    pub fn send_client_hello(&self) {
        may_switch();
        servers::send_client_hello(self.connection);
    }

    pub fn disconnect(&self) {
        may_switch();
        servers::reset(self.connection);
    }

    pub fn finish_writing(&self) {
        may_switch();
        servers::finish(self.connection);
    }

    #[must_use]
    pub fn fd(&self) -> RawFd {
        self.fd
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        may_switch();
        servers::finish(self.connection);
        files::close(self.fd);
    }
}
