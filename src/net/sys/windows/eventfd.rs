//! A wake-up descriptor for Windows: a UDP socket on the loopback interface. The socket is connected to itself, so that
//! it receives no datagrams from other senders.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};

use socket2::{Domain, Type};
use windows_sys::Win32::Networking::WinSock::{SOCKET, send};

use super::{Descriptor, Interest, NS_PER_S, PollFd, Polled, poll};
use crate::net::Fd;

/// The byte that [`EventFd::signal`] sends.
const SIGNAL: u8 = 1;
/// The byte that [`signal_from_handler`] sends.
const NOTIFICATION: u8 = 2;
/// A datagram that has not arrived after this time counts as lost.
const DELIVERY_MAX_NS: u64 = NS_PER_S;

/// A descriptor that other threads can make readable.
#[derive(Debug)]
pub struct EventFd {
    descriptor: Descriptor,
    /// Whether a [`SIGNAL`] has been sent and not read. There is at most one.
    is_signalled: Mutex<bool>,
}

impl EventFd {
    /// Creates an event that is not signalled.
    pub fn new() -> io::Result<EventFd> {
        let descriptor = Descriptor::new(Domain::IPV4, Type::DGRAM)?;
        descriptor.socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
        descriptor.socket.connect(&descriptor.socket.local_addr()?)?;
        let event = EventFd { descriptor, is_signalled: Mutex::new(false) };
        // Discard any datagrams that other senders sent before the socket was connected.
        event.drain();
        Ok(event)
    }

    /// Makes the descriptor readable until it is drained.
    pub fn signal(&self) {
        let Some(mut is_signalled) = self.lock() else { return };
        if !*is_signalled {
            *is_signalled = self.descriptor.socket.send(&[SIGNAL]).is_ok();
        }
    }

    /// Makes the descriptor unreadable. Returns whether it was signalled.
    ///
    /// Windows may deliver a datagram after `send` has returned. A signal that arrived after this call would keep an event
    /// loop busy, so this method waits for the datagram.
    pub fn drain(&self) -> bool {
        let Some(mut is_signalled) = self.lock() else { return false };
        let mut was_signalled = *is_signalled;
        loop {
            let mut byte = [0];
            match (&self.descriptor.socket).read(&mut byte) {
                Ok(_) => {
                    was_signalled = true;
                    *is_signalled &= byte != [SIGNAL];
                }
                Err(error) if *is_signalled && error.kind() == io::ErrorKind::WouldBlock => {
                    *is_signalled = self.wait_until_readable();
                }
                Err(_) => {
                    *is_signalled = false;
                    return was_signalled;
                }
            }
        }
    }

    /// The descriptor to wait for, which is readable while signalled.
    #[must_use]
    pub fn fd(&self) -> Fd {
        self.descriptor.number()
    }

    /// The descriptor that [`signal_from_handler`] writes to.
    #[must_use]
    pub fn signalling_fd(&self) -> Fd {
        self.fd()
    }

    fn wait_until_readable(&self) -> bool {
        matches!(poll(&mut [PollFd::new(self.fd(), Interest::READ)], Some(DELIVERY_MAX_NS)), Ok(Polled::Ready(1)))
    }

    /// Locks the flag `is_signalled`. Returns `None` if the process is exiting, and Windows has killed the thread that
    /// held the mutex.
    fn lock(&self) -> Option<MutexGuard<'_, bool>> {
        if super::are_other_threads_killed() {
            return self.is_signalled.try_lock().ok();
        }
        Some(self.is_signalled.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Signals an event without taking its mutex. [`EventFd::drain`] does not wait for this datagram, so it may cause a
/// spurious wake-up.
pub(super) fn signal_from_handler(fd: Fd) {
    // SAFETY: reads one byte. The call fails only if there is no room, and then the event is signalled anyway.
    unsafe { send(fd as SOCKET, &NOTIFICATION, 1, 0) };
}
