//! The threads of one client, which use the library as an application does and write down every call.

use std::thread;

use modelled::core::report::Status;
use modelled::engine::{Error, Lease, LockRequest, Redlock};

use crate::clock::{self, MS, Time, now, sleep_until};
use crate::dice::Dice;
use crate::settings::Settings;
use crate::workloads::{Client, IDLE_MS, Start, lock_name};

/// No call begins so shortly before the end of a run.
const LAST_CALL: Time = 200 * MS;

/// Work stops this long after the end of a run, when nobody waits any more.
const LAST_WORK: Time = 500 * MS;

/// The additional rest after a call that got no lock.
const BACK_OFF: Time = 100 * MS;

/// One lock call, and what followed it.
#[derive(Debug, Clone)]
pub struct Call {
    pub client: usize,
    /// No other call was made by the same process.
    pub is_short_lived: bool,
    pub lock: i64,
    pub asked: Time,
    pub wait: Time,
    pub answered: Time,
    pub answer: Answer,
}

#[derive(Debug, Clone)]
pub enum Answer {
    Granted(Hold),
    /// The lock was busy, or the end of the run has cut the wait short.
    Refused,
    Failed,
}

/// The work under a lock, which begins when the call is answered.
#[derive(Debug, Clone)]
pub struct Hold {
    pub token: Vec<u8>,
    pub ended: Time,
    pub end: End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Released,
    /// The work was done, but the release was not confirmed.
    ReleaseFailed,
    /// The work was done, and the release has reported a loss.
    LostAtRelease,
    /// The holder was told during its work that its key is gone.
    KeyLost,
    /// The holder was told during its work that its lease has run out.
    Expired,
}

impl End {
    /// Whether a call has reported a loss to the holder. Any other error does not say that there may be another holder.
    pub fn is_told(self) -> bool {
        matches!(self, End::LostAtRelease | End::KeyLost | End::Expired)
    }
}

/// What the threads of a client share.
#[derive(Debug)]
pub struct Process {
    pub number: usize,
    pub plan: Client,
    pub urls: Vec<String>,
    pub settings: &'static Settings,
    pub begin: Time,
    pub end: Time,
    /// The event has a history of some minutes, which the clients must have lived through.
    pub has_history: bool,
}

impl Process {
    pub fn run(&self, mut dice: Dice) -> Vec<Call> {
        sleep_until(self.first_call());

        let handle = (!self.plan.is_short_lived).then(|| self.connect());
        let calls = thread::scope(|scope| {
            let start = |_| {
                let (handle, dice) = (handle.as_ref(), dice.split());
                scope.spawn(move || self.work_until_end(handle, dice))
            };
            let threads = Vec::from_iter((0..self.plan.threads).map(start));
            threads.into_iter().flat_map(|thread| thread.join().expect("a worker does not panic")).collect()
        });
        if let Some(handle) = handle {
            self.close(&handle, 0);
        }
        calls
    }

    /// When the client begins to work regularly.
    fn start(&self) -> Time {
        match self.plan.start {
            Start::AfterBegin(ms) | Start::IdleUntil(ms) => self.begin + ms * MS,
            Start::AfterEvent(ms) => ms * MS,
        }
    }

    /// If this is before the start, the client does one job then, and idles in between.
    fn first_call(&self) -> Time {
        let idles = match self.plan.start {
            Start::AfterBegin(_) => self.has_history && !self.plan.is_short_lived,
            Start::IdleUntil(_) => true,
            Start::AfterEvent(_) => false,
        };
        self.start() - if idles { IDLE_MS * MS } else { 0 }
    }

    fn connect(&self) -> Redlock {
        Redlock::new(&self.urls, &self.settings.options()).expect("valid settings")
    }

    fn close(&self, handle: &Redlock, timeout_ms: i64) {
        if let Err(error) = handle.close(false, timeout_ms) {
            clock::trace(format_args!("client {} closes: {error}", self.number));
        }
    }

    fn work_until_end(&self, shared: Option<&Redlock>, mut dice: Dice) -> Vec<Call> {
        let mut calls = Vec::new();
        while now() + LAST_CALL < self.end {
            let lock = dice.within(self.plan.locks.clone());
            let work = dice.within(self.plan.work_ms.clone()) * MS;
            let rest = dice.within(self.plan.rest_ms.clone()) * MS;

            let call = match shared {
                Some(handle) => self.call(handle, lock, work),
                None => self.call_in_new_process(lock, work),
            };
            let back_off = if matches!(call.answer, Answer::Granted(_)) { 0 } else { BACK_OFF };
            calls.push(call);
            sleep_until((now() + rest + back_off).max(self.start()).min(self.end));
        }
        calls
    }

    fn call_in_new_process(&self, lock: i64, work: Time) -> Call {
        let handle = self.connect();
        let call = self.call(&handle, lock, work);
        // `redlock run` tries its release for so long.
        self.close(&handle, if self.settings.min_replicas > 0 { 15_000 } else { 5_000 });
        call
    }

    fn call(&self, handle: &Redlock, lock: i64, work: Time) -> Call {
        let asked = now();
        let left_ms = (self.end - asked) / MS;
        let wait_ms = self.plan.wait_ms.map_or(left_ms, |wait_ms| wait_ms.min(left_ms));
        let request = LockRequest {
            resource: lock_name(lock).into(),
            ttl_ms: self.settings.ttl_ms,
            wait_ms,
            auto_extend: self.plan.auto_extend,
            ..LockRequest::default()
        };

        self.trace(lock, "asks for", None);
        let result = handle.lock(&request);
        let answered = now();
        self.trace(lock, if result.is_ok() { "gets" } else { "does not get" }, result.as_ref().err());

        let answer = match result {
            Ok(lease) => Answer::Granted(self.hold(&lease, lock, work.min(self.end + LAST_WORK - answered).max(0))),
            Err(error) if error.status == Status::NotAcquired || answered + MS >= self.end => Answer::Refused,
            Err(_) => Answer::Failed,
        };
        let is_short_lived = self.plan.is_short_lived;
        Call { client: self.number, is_short_lived, lock, asked, wait: wait_ms * MS, answered, answer }
    }

    /// Works until the time is over or the lock is lost, and releases it.
    fn hold(&self, lease: &Lease, lock: i64, work: Time) -> Hold {
        if self.plan.auto_extend {
            lease.wait_lost(work / MS, None).expect("nothing interrupts the wait");
        } else {
            // A careful program plans its work to end before the deadline.
            sleep_until(now() + work.min((lease.remaining_ms() - 1) * MS));
        }

        let ended = now();
        let loss = lease.check().err();
        self.trace(lock, if loss.is_some() { "loses" } else { "releases" }, loss.as_ref());
        let end = match (loss, lease.unlock()) {
            (Some(loss), _) if is_about_key(&loss) => End::KeyLost,
            (Some(_), _) => End::Expired,
            (None, Ok(())) => End::Released,
            (None, Err(error)) => {
                self.trace(lock, "fails to release", Some(&error));
                if error.status == Status::Lost { End::LostAtRelease } else { End::ReleaseFailed }
            }
        };
        Hold { token: lease.token().to_vec(), ended, end }
    }

    fn trace(&self, lock: i64, verb: &str, error: Option<&Error>) {
        match error {
            Some(error) => clock::trace(format_args!("client {} {verb} lock{lock}: {error}", self.number)),
            None => clock::trace(format_args!("client {} {verb} lock{lock}", self.number)),
        }
    }
}

fn is_about_key(loss: &Error) -> bool {
    loss.message.contains("its key") || loss.message.contains("the key")
}
