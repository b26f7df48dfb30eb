//! TLS in WebAssembly, where the host program does the handshake and the encryption.

use std::io;
use std::sync::atomic::{AtomicI32, Ordering};

use crate::core::request::{Fault, FaultKind};
use crate::net::fault;
use crate::net::read::{READ_MAX_BYTES, Read};
use crate::net::sys::{self, Socket};
use crate::net::tls_options::Source;
pub use crate::net::tls_options::TlsOptions;

/// The TLS configuration of a handle, shared by its nodes.
#[derive(Debug)]
pub struct TlsContext {
    options: TlsOptions,
    /// The host's identifier for the loaded TLS configuration; 0: the certificate files have not been read.
    loaded: AtomicI32,
}

impl TlsContext {
    /// Creates a context with these options. Reads no files yet.
    #[must_use]
    pub fn new(options: TlsOptions) -> TlsContext {
        TlsContext { options, loaded: AtomicI32::new(0) }
    }

    /// Reads certificates and keys now. A failure names the file and is permanent, but the next call tries again.
    pub fn prepare(&self) -> Result<(), Fault> {
        self.configuration().map(|_| ())
    }

    fn configuration(&self) -> Result<i32, Fault> {
        match self.loaded.load(Ordering::Relaxed) {
            0 => self.load(),
            loaded => Ok(loaded),
        }
    }

    fn load(&self) -> Result<i32, Fault> {
        let refusal = |text: &str| fault(FaultKind::Permanent, &format!("TLS: {text}"));
        self.options.identity().map_err(refusal)?;

        let [ca, certificate, key] = self.options.sources();
        let ca = if self.options.insecure { None } else { ca };
        let sources = [ca, certificate, key];
        // The host would treat an empty path as unset, and trust the system's CA certificates.
        if sources.iter().any(|source| matches!(source, Some(Source::File(path)) if path.as_os_str().is_empty())) {
            return Err(refusal("the path of a file is empty"));
        }

        let loaded = sys::load_tls(sources, self.options.insecure).map_err(fault_of)?;
        self.loaded.store(loaded, Ordering::Relaxed);
        Ok(loaded)
    }

    /// Whether all certificate and key files are regular files. Opening a pipe again would block.
    fn can_be_read_again(&self) -> bool {
        let TlsOptions { ca_file, cert_file, key_file, .. } = &self.options;
        [ca_file, cert_file, key_file].into_iter().flatten().all(|path| sys::is_file(path))
    }
}

/// The TLS state of one connection.
pub(super) struct TlsSession {
    configuration: i32,
    /// The host names that the server's certificate may have, one per line. `None` once the handshake has begun.
    names: Option<String>,
    has_heard: bool,
}

impl TlsSession {
    pub(super) fn new(context: &TlsContext, host: &str, names: &[String]) -> Result<TlsSession, Fault> {
        let names = names.iter().fold(host.to_owned(), |lines, name| lines + "\n" + name);
        Ok(TlsSession { configuration: context.configuration()?, names: Some(names), has_heard: false })
    }

    pub(super) fn handshake(&mut self, socket: &Socket) -> Result<bool, Fault> {
        if let Some(names) = self.names.take() {
            socket.secure(self.configuration, &names);
        }
        let is_done = socket.is_connected().map_err(fault_of);
        self.has_heard = socket.has_heard();
        is_done
    }

    pub(super) fn is_outdated(&self, context: &TlsContext) -> bool {
        context.can_be_read_again() && context.load().is_ok_and(|loaded| loaded != self.configuration)
    }

    /// Returns 1 if the peer has sent any bytes, and otherwise 0. The host does not report their number.
    pub(super) fn tls_bytes_received(&self) -> u64 {
        self.has_heard.into()
    }

    pub(super) fn read(&mut self, socket: &Socket, into: &mut Vec<u8>) -> Result<Read, Fault> {
        match socket.receive_append(into, READ_MAX_BYTES) {
            Ok(0) => Ok(Read::Eof),
            Ok(received) => Ok(Read::Data { more: received == READ_MAX_BYTES }),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(Read::Empty),
            Err(error) => Err(fault_of(error)),
        }
    }

    pub(super) fn write(&mut self, socket: &Socket, bytes: &[u8]) -> Result<usize, Fault> {
        match socket.send(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            sent => sent.map_err(fault_of),
        }
    }

    /// Does nothing, because the host sends all bytes that it has accepted.
    pub(super) fn flush(&mut self, _socket: &Socket) -> Result<(), Fault> {
        Ok(())
    }

    pub(super) fn wants_write(&self) -> bool {
        false
    }
}

fn fault_of(error: io::Error) -> Fault {
    fault(if sys::is_permanent(&error) { FaultKind::Permanent } else { FaultKind::Unreachable }, &error.to_string())
}
