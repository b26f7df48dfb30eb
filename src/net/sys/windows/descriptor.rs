//! An owned Windows socket, with a number that the rest of the library uses as a descriptor.

use std::os::windows::io::{AsRawSocket as _, AsSocket, BorrowedSocket};
use std::sync::Once;
use std::{io, ptr};

use socket2::{Domain, Socket, Type};
use windows_sys::Win32::Networking::WinSock::{SOCKET, setsockopt};
use windows_sys::Win32::System::LibraryLoader::{
    GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS, GET_MODULE_HANDLE_EX_FLAG_PIN, GetModuleHandleExW,
};

use crate::net::Fd;

/// A socket that never blocks, and that no child process inherits.
#[derive(Debug)]
pub(super) struct Descriptor {
    pub(super) socket: Socket,
    number: Fd,
}

impl Descriptor {
    pub(super) fn new(domain: Domain, kind: Type) -> io::Result<Descriptor> {
        pin_dll();
        let socket = Socket::new(domain, kind, None)?;
        socket.set_nonblocking(true)?;
        // A kernel handle always fits into an `i32`. Only a third-party Winsock provider could return something else.
        let too_large = |_| io::Error::other("the number of the socket has more than 31 bits");
        Ok(Descriptor { number: socket.as_raw_socket().try_into().map_err(too_large)?, socket })
    }

    pub(super) fn number(&self) -> Fd {
        self.number
    }

    /// Sets a socket option. An error, such as an unsupported option, is ignored.
    pub(super) fn set_option(&self, level: i32, option: i32, value: i32) {
        set_option(self.number, level, option, &value);
    }
}

impl AsSocket for Descriptor {
    fn as_socket(&self) -> BorrowedSocket<'_> {
        self.socket.as_socket()
    }
}

/// Sets a socket option whose value has the type `T`.
pub(super) fn set_option<T>(fd: Fd, level: i32, option: i32, value: &T) {
    // SAFETY: the value has the given size, and is only read.
    unsafe { setsockopt(fd as SOCKET, level, option, ptr::from_ref(value).cast(), size_of::<T>() as i32) };
}

/// Pins the DLL in memory, because the library's threads may outlive a `FreeLibrary`. Pinning when a socket is created
/// is early enough, because every such thread needs a socket before it starts.
fn pin_dll() {
    static PINNED: Once = Once::new();
    PINNED.call_once(|| {
        let flags = GET_MODULE_HANDLE_EX_FLAG_PIN | GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS;
        // SAFETY: with these flags, the name is any address inside the module. There is room for the result.
        unsafe { GetModuleHandleExW(flags, (&raw const PINNED).cast(), &mut ptr::null_mut()) };
    });
}
