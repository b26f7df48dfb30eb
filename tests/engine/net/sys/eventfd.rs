//! Eventfds, timers and epoll sets.

use std::cell::Cell;
use std::io;
use std::os::fd::RawFd;
use std::ptr;
use std::rc::Rc;
use std::thread::may_switch;
use std::virtual_time;

use super::files::{self, Epolled, File, Member};
use super::{Defect, Interest, has};

/// A descriptor that closes its file.
#[derive(Debug)]
struct Owned(RawFd);

impl Drop for Owned {
    fn drop(&mut self) {
        files::close(self.0);
    }
}

#[derive(Debug)]
pub struct EventFd(Owned);

impl EventFd {
    pub fn new() -> io::Result<EventFd> {
        if ARE_REFUSED.get() {
            return Err(io::Error::other("too many open files"));
        }
        Ok(EventFd(Owned(files::open(File::Event(Cell::new(false))))))
    }

    pub fn signal(&self) {
        signal_from_handler(self.fd());
    }

    pub fn drain(&self) -> bool {
        may_switch();
        match files::file(self.fd()).as_deref() {
            Some(File::Event(is_signalled)) => is_signalled.replace(false),
            _ => unreachable!("an open eventfd"),
        }
    }

    #[must_use]
    pub fn fd(&self) -> RawFd {
        self.0.0
    }

    #[must_use]
    pub fn signalling_fd(&self) -> RawFd {
        self.fd()
    }
}

pub(super) fn signal_from_handler(fd: RawFd) {
    may_switch();
    if has(Defect::NoKick) {
        return;
    }
    let event = files::file(fd);
    match event.as_deref() {
        Some(file @ File::Event(is_signalled)) => {
            is_signalled.set(true);
            files::happened(|other| ptr::eq(other, file));
        }
        _ => panic!("descriptor {fd} is signalled, but it is not an open eventfd"),
    }
}

#[derive(Debug)]
pub struct Epoll {
    set: Owned,
    timer: Owned,
}

impl Epoll {
    pub fn new() -> io::Result<Epoll> {
        let set = Owned(files::open(File::Epoll(Epolled::default())));
        let epoll = Epoll { set, timer: Owned(files::open(File::Timer(Cell::new(None)))) };
        epoll.add(epoll.timer.0, Interest::READ)?;
        Ok(epoll)
    }

    pub fn arm(&self, at_ns: Option<u64>) {
        may_switch();
        let file = files::file(self.timer.0);
        match file.as_deref() {
            Some(File::Timer(timer)) => timer.set(at_ns),
            _ => unreachable!("an open timer"),
        }
        if let Some(at_ns) = at_ns {
            virtual_time::at(at_ns, move || {
                files::happened(|other| file.as_deref().is_some_and(|timer| ptr::eq(other, timer)))
            });
        }
    }

    pub fn update_readiness(&self) {}

    pub fn add(&self, fd: RawFd, interest: Interest) -> io::Result<()> {
        self.delete(fd).expect_err("a descriptor is added once");
        let file = files::file(fd).ok_or(io::ErrorKind::NotFound)?;
        self.change(|members| members.push(Member { fd, file: Rc::downgrade(&file), interest }));
        files::happened(|other| ptr::eq(other, &*file));
        Ok(())
    }

    pub fn modify(&self, fd: RawFd, interest: Interest) -> io::Result<()> {
        self.delete(fd)?;
        self.add(fd, interest)
    }

    pub fn delete(&self, fd: RawFd) -> io::Result<()> {
        may_switch();
        self.change(|members| {
            members.retain(|member| member.file.strong_count() > 0);
            let at = members.iter().position(|member| member.fd == fd).ok_or(io::ErrorKind::NotFound)?;
            members.remove(at);
            Ok(())
        })
    }

    #[must_use]
    pub fn fd(&self) -> RawFd {
        self.set.0
    }

    fn change<R>(&self, change: impl FnOnce(&mut Vec<Member>) -> R) -> R {
        match files::file(self.fd()).as_deref() {
            Some(File::Epoll(set)) => change(&mut set.members.borrow_mut()),
            _ => unreachable!("an open epoll set"),
        }
    }
}

std::thread_local! {
    static ARE_REFUSED: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn begin() {
    ARE_REFUSED.set(false);
}

/// Sets whether the process has run out of descriptors for new eventfds.
pub fn refuse_eventfds(are_refused: bool) {
    ARE_REFUSED.set(are_refused);
}
