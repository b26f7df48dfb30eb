//! Resolves host names with `getaddrinfo`, with the precautions that forks need.

use std::ffi::{CStr, CString};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, ToSocketAddrs as _};
use std::ptr;

use super::fork::ForksDelayed;
use super::os::{EAI_NODATA, is_forked_child_on_macos};

/// Returns the addresses of a host, with port 0. It blocks for as long as the name service takes.
pub fn addresses_of(host: &str) -> io::Result<Vec<SocketAddr>> {
    let _forks = ForksDelayed::new();
    let addresses = if is_forked_child_on_macos() {
        resolve_ipv4_then_ipv6(host)
    } else {
        (host, 0).to_socket_addrs().map(Iterator::collect)
    };

    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    close_resolver();
    addresses
}

/// Frees this thread's resolver state. glibc would otherwise do that when the thread ends, under the same lock as a
/// lookup, and just when a fork that has waited for the lookup begins (`__res_thread_freeres`).
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn close_resolver() {
    /// The first fields of `struct __res_state` in `resolv.h`.
    #[repr(C)]
    struct ResolverState {
        retrans: libc::c_int,
        retry: libc::c_int,
        options: libc::c_ulong,
        nscount: libc::c_int,
    }

    // `resolv.h` calls them `_res` and `res_nclose`. The `libc` crate declares neither.
    unsafe extern "C" {
        fn __res_state() -> *mut ResolverState;
        fn __res_nclose(state: *mut ResolverState);
    }

    // SAFETY: the state belongs to this thread. It is closed only if it was initialised, which glibc tells by `nscount`
    // too. With `options` cleared, another lookup initialises it again.
    unsafe {
        let state = __res_state();
        if (*state).nscount > 0 {
            __res_nclose(state);
            (*state).options = 0;
            (*state).nscount = 0;
        }
    }
}

/// Looks up the host's IPv4 addresses, or its IPv6 addresses if there are none.
///
/// If a query for both families finds only IPv4 addresses, macOS tries to synthesize NAT64 addresses with Network.framework,
/// which crashes in a forked child (<https://github.com/resque/resque/issues/1939>). A query for IPv4 skips that step
/// (`_gai_nat64_second_pass` in Libinfo), and so does one that finds real IPv6 addresses or none. This avoids the known
/// crash only: for every name but `localhost`, `getaddrinfo` still enters Network.framework to check the network path.
fn resolve_ipv4_then_ipv6(host: &str) -> io::Result<Vec<SocketAddr>> {
    let host = CString::new(host)?;
    match resolve(&host, &hints_for(libc::AF_INET)) {
        Err(error) if is_unknown_name(&error) => resolve(&host, &hints_for(libc::AF_INET6)),
        result => result,
    }
}

fn hints_for(family: libc::c_int) -> libc::addrinfo {
    // SAFETY: the structure consists of numbers and pointers, for which zero is valid.
    let mut hints: libc::addrinfo = unsafe { std::mem::zeroed() };
    hints.ai_family = family;
    hints.ai_socktype = libc::SOCK_STREAM;
    if family == libc::AF_INET6 {
        // Without flags, macOS uses `AI_DEFAULT`. That is this flag and `AI_V4MAPPED_CFG`, whose mapped IPv4 addresses
        // lead to the NAT64 step.
        hints.ai_flags = libc::AI_ADDRCONFIG;
    }
    hints
}

fn resolve(host: &CStr, hints: &libc::addrinfo) -> io::Result<Vec<SocketAddr>> {
    let mut first = ptr::null_mut();
    // SAFETY: the name and the hints are valid, and `first` is writable.
    match unsafe { libc::getaddrinfo(host.as_ptr(), ptr::null(), hints, &raw mut first) } {
        0 => {}
        libc::EAI_SYSTEM => return Err(io::Error::last_os_error()),
        code => return Err(io::Error::other(gai_error_text(code))),
    }

    // SAFETY: the entries come from `getaddrinfo`, and are freed once, after their last use.
    unsafe {
        let entries = std::iter::successors(first.as_ref(), |entry| entry.ai_next.as_ref());
        let found = entries.filter_map(|entry| socket_address_of(entry)).collect();
        libc::freeaddrinfo(first);
        Ok(found)
    }
}

/// # Safety
/// The entry comes from `getaddrinfo` and has not been freed.
unsafe fn socket_address_of(entry: &libc::addrinfo) -> Option<SocketAddr> {
    match entry.ai_family {
        libc::AF_INET => {
            // SAFETY: an `AF_INET` entry points to a `sockaddr_in`.
            let address = unsafe { entry.ai_addr.cast::<libc::sockaddr_in>().read_unaligned() };
            Some((Ipv4Addr::from(address.sin_addr.s_addr.to_ne_bytes()), 0).into())
        }
        libc::AF_INET6 => {
            // SAFETY: an `AF_INET6` entry points to a `sockaddr_in6`.
            let address = unsafe { entry.ai_addr.cast::<libc::sockaddr_in6>().read_unaligned() };
            Some(SocketAddrV6::new(Ipv6Addr::from(address.sin6_addr.s6_addr), 0, 0, address.sin6_scope_id).into())
        }
        _ => None,
    }
}

/// Whether a failed `getaddrinfo` means that the name does not exist or has no address, as opposed to a failure of the
/// name service. The error's text is compared, because the standard library does not expose the error code.
#[must_use]
pub fn is_unknown_name(error: &io::Error) -> bool {
    let text = error.to_string();
    [libc::EAI_NONAME, EAI_NODATA].into_iter().any(|code| text.ends_with(&gai_error_text(code)))
}

fn gai_error_text(code: libc::c_int) -> String {
    // SAFETY: `gai_strerror` returns a static string for every error code.
    unsafe { CStr::from_ptr(libc::gai_strerror(code)) }.to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_does_not_exist_is_told_from_a_name_service_that_fails() {
        let failure = |code| {
            // SAFETY: `gai_strerror` returns a static string for every error code.
            let reason = unsafe { CStr::from_ptr(libc::gai_strerror(code)) };
            io::Error::other(format!("failed to lookup address information: {}", reason.to_string_lossy()))
        };
        assert!(is_unknown_name(&failure(libc::EAI_NONAME)) && is_unknown_name(&failure(EAI_NODATA)));
        assert!(!is_unknown_name(&failure(libc::EAI_AGAIN)) && !is_unknown_name(&failure(libc::EAI_FAIL)));
    }

    #[test]
    fn asking_for_one_family_finds_the_same_addresses() {
        let both = addresses_of("localhost").unwrap();
        let found = resolve_ipv4_then_ipv6("localhost").unwrap();
        assert!(!found.is_empty() && found.iter().all(|address| address.is_ipv4() && both.contains(address)));
        // With the flag, this would fail on a machine without an IPv6 network.
        let ipv6 = libc::addrinfo { ai_flags: 0, ..hints_for(libc::AF_INET6) };
        assert_eq!(resolve(c"::1", &ipv6).unwrap(), ["[::1]:0".parse().unwrap()]);
        assert!(resolve(c"::1", &hints_for(libc::AF_INET)).is_err());
    }

    #[test]
    fn the_query_for_ipv6_finds_no_mapped_addresses_with_the_default_flags_of_macos() {
        let mut hints = hints_for(libc::AF_INET6);
        if hints.ai_flags == 0 {
            hints.ai_flags = libc::AI_V4MAPPED;
        }
        assert!(resolve(c"127.0.0.1", &hints).is_err());
    }
}
