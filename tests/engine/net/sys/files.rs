//! Open files, and waiting for them.

use std::cell::{Cell, RefCell};
use std::io;
use std::os::fd::RawFd;
use std::rc::{Rc, Weak};
use std::task::Waker;
use std::thread::may_switch;
use std::virtual_time;

use super::{Interest, futex, signals};
use crate::servers::{self, ConnectionId};

impl Interest {
    fn and(self, other: Interest) -> Interest {
        Interest { read: self.read && other.read, write: self.write && other.write }
    }

    fn is_any(self) -> bool {
        self.read || self.write
    }
}

/// What a descriptor refers to. As in the kernel, a thread that waits for a file keeps it, whoever closes the
/// descriptor.
pub(super) enum File {
    Event(Cell<bool>),
    /// When it expires.
    Timer(Cell<Option<u64>>),
    Epoll(Epolled),
    Socket(ConnectionId),
}

#[derive(Default)]
pub(super) struct Epolled {
    pub(super) members: RefCell<Vec<Member>>,
    /// How often something has happened to a member. A loop that is edge-triggered sleeps until this changes.
    events: Cell<u64>,
}

pub(super) struct Member {
    pub(super) fd: RawFd,
    pub(super) file: Weak<File>,
    pub(super) interest: Interest,
}

impl File {
    /// What `poll` reports to a thread that waits for `interest`.
    fn events(&self, interest: Interest) -> Interest {
        match self {
            File::Socket(connection) if interest == Interest::HANGUP => {
                Interest { read: servers::has_ended(*connection), write: false }
            }
            _ => self.readiness().and(interest),
        }
    }

    /// Which operations would not block.
    fn readiness(&self) -> Interest {
        match self {
            File::Event(is_signalled) => Interest { read: is_signalled.get(), write: true },
            File::Timer(at_ns) => {
                let is_expired = at_ns.get().is_some_and(|at_ns| at_ns <= virtual_time::now_ns());
                Interest { read: is_expired, write: false }
            }
            File::Epoll(set) => Interest { read: set.members.borrow().iter().any(Member::is_ready), write: false },
            File::Socket(connection) => servers::readiness(*connection),
        }
    }
}

impl Member {
    fn is_ready(&self) -> bool {
        self.file.upgrade().is_some_and(|file| file.readiness().and(self.interest).is_any())
    }
}

/// A thread in `poll`.
struct PollingThread {
    number: u64,
    waker: Waker,
    files: Vec<(Rc<File>, Interest)>,
}

#[derive(Default)]
struct Table {
    /// By descriptor.
    files: Vec<Option<Rc<File>>>,
    polling_threads: Vec<PollingThread>,
    polls: u64,
}

std::thread_local! {
    static TABLE: RefCell<Table> = RefCell::default();
}

/// The first descriptor; those before it belong to the program.
const FIRST_FD: usize = 3;

/// Forgets the files of the previous schedule.
pub fn begin() {
    drop(TABLE.take());
    signals::begin();
    futex::begin();
    super::eventfd::begin();
}

/// The number of open files.
#[must_use]
pub fn open_files() -> usize {
    TABLE.with_borrow(|table| table.files.iter().flatten().count())
}

/// Returns the lowest free descriptor, as the kernel does: a number that is used too long refers to another file.
pub(super) fn open(file: File) -> RawFd {
    TABLE.with_borrow_mut(|table| {
        let is_free = |fd: &usize| table.files.get(*fd).is_none_or(Option::is_none);
        let fd = (FIRST_FD..).find(is_free).expect("there are numbers enough");
        table.files.resize(table.files.len().max(fd + 1), None);
        table.files[fd] = Some(Rc::new(file));
        fd as RawFd
    })
}

pub(super) fn close(fd: RawFd) {
    let file = TABLE.with_borrow_mut(|table| table.files.get_mut(fd as usize)?.take());
    assert!(file.is_some() || std::thread::panicking(), "descriptor {fd} is closed twice");
}

pub(super) fn file(fd: RawFd) -> Option<Rc<File>> {
    TABLE.with_borrow(|table| table.files.get(fd as usize)?.clone())
}

/// Something happened to a connection.
pub fn connection_changed(connection: ConnectionId) {
    happened(|file| matches!(file, File::Socket(other) if *other == connection));
}

/// Something happened to these files: wakes the threads that wait for them.
pub(super) fn happened(is_meant: impl Fn(&File) -> bool) {
    let ready: Vec<Waker> = TABLE.with_borrow(|table| {
        for file in table.files.iter().flatten() {
            if let File::Epoll(set) = &**file {
                let concerns = |member: &Member| member.file.upgrade().is_some_and(|file| is_meant(&file));
                if set.members.borrow().iter().any(|member| concerns(member) && member.is_ready()) {
                    set.events.set(set.events.get() + 1);
                }
            }
        }
        let ends_wait = |(file, interest): &(Rc<File>, Interest)| {
            (is_meant(file) || matches!(**file, File::Epoll(_))) && file.events(*interest).is_any()
        };
        table
            .polling_threads
            .iter()
            .filter(|thread| thread.files.iter().any(ends_wait))
            .map(|thread| thread.waker.clone())
            .collect()
    });
    ready.into_iter().for_each(Waker::wake);
}

/// Waits for an epoll set as a loop does that watches it with `EPOLLET`: until something has happened to a member since
/// `seen`, and one of them is ready.
pub fn wait_for_event(fd: RawFd, seen: &mut u64) {
    may_switch();
    let set = file(fd).expect("an open epoll set");
    let File::Epoll(epolled) = &*set else { panic!("descriptor {fd} is not an epoll set") };
    let number = next_poll();
    virtual_time::wait(u64::MAX, |waker| {
        if epolled.events.get() > *seen && set.readiness().read {
            return Some(());
        }
        register(number, waker, || vec![(Rc::clone(&set), Interest::READ)]);
        None
    });
    unregister(number);
    *seen = epolled.events.get();
}

fn next_poll() -> u64 {
    TABLE.with_borrow_mut(|table| {
        table.polls += 1;
        table.polls
    })
}

fn register(number: u64, waker: &Waker, files: impl FnOnce() -> Vec<(Rc<File>, Interest)>) {
    TABLE.with_borrow_mut(|table| {
        if table.polling_threads.iter().all(|thread| thread.number != number) {
            table.polling_threads.push(PollingThread { number, waker: waker.clone(), files: files() });
        }
    });
}

fn unregister(number: u64) {
    TABLE.with_borrow_mut(|table| table.polling_threads.retain(|thread| thread.number != number));
}

#[derive(Debug, Clone, Copy)]
pub struct PollFd {
    fd: RawFd,
    interest: Interest,
    ready: Interest,
}

impl PollFd {
    #[must_use]
    pub fn new(fd: RawFd, interest: Interest) -> PollFd {
        PollFd { fd, interest, ready: Interest::default() }
    }

    #[must_use]
    pub fn is_readable(&self) -> bool {
        self.ready.read
    }

    #[must_use]
    pub fn is_writable(&self) -> bool {
        self.ready.write
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Polled {
    Ready(usize),
    Interrupted,
}

/// Like the library's function, it lets no signal in.
pub fn poll_now(fds: &mut [PollFd]) -> io::Result<Polled> {
    super::counts::INSTANT_POLLS.set(super::instant_polls() + 1);
    may_switch();
    let files = files_of(fds);
    Ok(Polled::Ready(check(fds, &files)))
}

fn files_of(fds: &[PollFd]) -> Vec<Option<Rc<File>>> {
    fds.iter().map(|entry| file(entry.fd)).collect()
}

/// Notes which descriptors are ready, and counts them.
fn check(fds: &mut [PollFd], files: &[Option<Rc<File>>]) -> usize {
    for (entry, file) in fds.iter_mut().zip(files) {
        // A number that refers to nothing is reported as ready, and using it fails.
        entry.ready = file.as_ref().map_or(Interest::BOTH, |file| file.events(entry.interest));
    }
    fds.iter().filter(|entry| entry.ready.is_any()).count()
}

std::thread_local! {
    static STALL_NS: Cell<Option<u64>> = const { Cell::new(None) };
}

/// The next thread that leaves `poll` does not run for this time: it is in a signal handler, or gets no processor.
pub fn stall_the_next_poll(for_ns: u64) {
    STALL_NS.set(Some(for_ns));
}

pub fn poll(fds: &mut [PollFd], timeout_ns: Option<u64>) -> io::Result<Polled> {
    may_switch();
    let until_ns = timeout_ns.map_or(u64::MAX, |timeout_ns| virtual_time::now_ns().saturating_add(timeout_ns));
    let files = files_of(fds);
    let number = next_poll();
    let polled = virtual_time::wait(until_ns, |waker| {
        if signals::take() {
            return Some(Polled::Interrupted);
        }
        let count = check(fds, &files);
        if count > 0 {
            return Some(Polled::Ready(count));
        }
        register(number, waker, || {
            let interests = fds.iter().map(|entry| entry.interest);
            files.iter().cloned().zip(interests).filter_map(|(file, interest)| Some((file?, interest))).collect()
        });
        signals::sleeps(waker);
        None
    });
    signals::is_awake();
    unregister(number);
    if let Some(for_ns) = STALL_NS.take() {
        virtual_time::wait(virtual_time::now_ns() + for_ns, |_| None::<()>);
    }
    if polled == Some(Polled::Interrupted) {
        fds.iter_mut().for_each(|entry| entry.ready = Interest::default());
    }
    Ok(polled.unwrap_or(Polled::Ready(0)))
}
