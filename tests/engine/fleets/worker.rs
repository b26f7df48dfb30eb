//! The threads of one client, which use the library as an application does and write down every call.

use std::ops::RangeInclusive;
use std::thread;

use modelled::core::report::Status;
use modelled::engine::{Error, Lease, LockRequest, Once, Options, Redlock};

use crate::clock::{self, MS, Time, now, sleep_until};
use crate::dice::Dice;
use crate::events::PASSWORD;
use crate::settings::Settings;
use crate::workloads::{Client, IDLE_MS, Kind, MIN_HOLD_MS, ONCE_WAIT_MS, PERIOD_MS, Start, lock_name};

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
    pub kind: Kind,
    pub asked: Time,
    pub wait: Time,
    pub answered: Time,
    pub answer: Answer,
}

/// A call that got its lock.
pub type Held<'a> = (&'a Call, &'a Hold);

impl Call {
    pub fn held(&self) -> Option<Held<'_>> {
        if let Answer::Granted(hold) = &self.answer { Some((self, hold)) } else { None }
    }

    /// The numbers of the names that it wants.
    pub fn locks(&self) -> RangeInclusive<i64> {
        self.lock..=self.lock + i64::from(self.kind == Kind::Pair)
    }

    pub fn shares_name_with(&self, other: &Call) -> bool {
        self.locks().any(|lock| other.locks().contains(&lock))
    }

    /// Whether the two calls compete for a name.
    pub fn is_rival_of(&self, other: &Call) -> bool {
        self.shares_name_with(other) && (self.kind, other.kind) != (Kind::Reader, Kind::Reader)
    }

    /// How many rivals must hold the lock to keep this call out.
    pub fn limit(&self) -> usize {
        if let Kind::Permit(limit) = self.kind { limit as usize } else { 1 }
    }
}

#[derive(Debug, Clone)]
pub enum Answer {
    Granted(Hold),
    Busy,
    Failed,
    /// The call has failed because the end of the run has cut its wait short.
    CutShort,
}

/// The work under a lock, which begins when the call is answered.
#[derive(Debug, Clone)]
pub struct Hold {
    pub token: Vec<u8>,
    pub ended: Time,
    pub end: End,
    /// When the release returned, or later if a minimum hold time or a finished run is a reason to skip the job.
    pub freed: Time,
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

    /// Whether the work has reached its end.
    pub fn is_finished(self) -> bool {
        !matches!(self, End::KeyLost | End::Expired)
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
    pub has_login: bool,
}

impl Process {
    pub fn run(&self, mut dice: Dice) -> Vec<Call> {
        sleep_until(self.first_call());

        let handle = (!self.plan.is_short_lived).then(|| self.connect());
        let calls = thread::scope(|scope| {
            let start = |thread| {
                let (handle, dice) = (handle.as_ref(), dice.split());
                scope.spawn(move || self.work_until_end(thread, handle, dice))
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
        let password = self.has_login.then(|| PASSWORD.into());
        let username = self.has_login.then(|| "app".to_owned());
        Redlock::new(&self.urls, &Options { username, password, ..self.settings.options() }).expect("valid settings")
    }

    fn close(&self, handle: &Redlock, timeout_ms: i64) {
        if let Err(error) = handle.close(false, timeout_ms) {
            clock::trace(format_args!("client {} closes: {error}", self.number));
        }
    }

    fn work_until_end(&self, thread: usize, shared: Option<&Redlock>, mut dice: Dice) -> Vec<Call> {
        let own_lock = self.plan.locks.clone().cycle().nth(thread).filter(|_| self.plan.has_lock_per_thread);
        let mut calls = Vec::new();
        while now() + LAST_CALL < self.end {
            let lock = own_lock.unwrap_or_else(|| dice.within(self.plan.locks.clone()));
            let work = dice.within(self.plan.work_ms.clone()) * MS;
            let rest = dice.within(self.plan.rest_ms.clone()) * MS;

            let call = match shared {
                Some(handle) => self.call(handle, lock, work),
                None => self.call_in_new_process(lock, work),
            };
            let back_off = if matches!(call.answer, Answer::Granted(_)) { 0 } else { BACK_OFF };
            let next = if call.kind.is_periodic() { next_due(call.asked) } else { now() + rest + back_off };
            calls.push(call);
            sleep_until(next.max(self.start()).min(self.end));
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

        self.trace(lock, "asks for", None);
        let result = handle.lock(&self.request(lock, wait_ms));
        let answered = now();
        self.trace(lock, if result.is_ok() { "gets" } else { "does not get" }, result.as_ref().err());

        let answer = match result {
            Ok(lease) => {
                Answer::Granted(self.hold(&lease, lock, asked, work.min(self.end + LAST_WORK - answered).max(0)))
            }
            Err(error) if error.status == Status::NotAcquired => Answer::Busy,
            Err(_) if answered + MS >= self.end => Answer::CutShort,
            Err(_) => Answer::Failed,
        };
        let Client { is_short_lived, kind, .. } = self.plan;
        Call { client: self.number, is_short_lived, lock, kind, asked, wait: wait_ms * MS, answered, answer }
    }

    fn request(&self, lock: i64, wait_ms: i64) -> LockRequest {
        let plain = LockRequest {
            resource: lock_name(lock).into(),
            ttl_ms: self.settings.ttl_ms,
            wait_ms,
            auto_extend: self.plan.auto_extend,
            ..LockRequest::default()
        };
        match self.plan.kind {
            Kind::Plain => plain,
            Kind::Reader => LockRequest { shared: true, ..plain },
            Kind::Permit(limit) => LockRequest { limit, ..plain },
            Kind::Pair => LockRequest { more_resources: vec![lock_name(lock + 1).into()], ..plain },
            Kind::Scheduled => LockRequest { min_hold_ms: MIN_HOLD_MS.unsigned_abs(), ..plain },
            Kind::Once => LockRequest { once: Some(Once::new(PERIOD_MS.unsigned_abs())), ..plain },
        }
    }

    /// Works until the time is over or the lock is lost, and releases it.
    fn hold(&self, lease: &Lease, lock: i64, asked: Time, work: Time) -> Hold {
        let began = now();
        if self.plan.auto_extend {
            lease.wait_lost(work / MS, None).expect("nothing interrupts the wait");
        } else {
            // A careful program plans its work to end before the deadline.
            sleep_until(now() + work.min((lease.remaining_ms() - 1) * MS));
        }

        let ended = now();
        let loss = lease.check().err();
        self.trace(lock, if loss.is_some() { "loses" } else { "releases" }, loss.as_ref());
        if self.plan.kind == Kind::Once && loss.is_none() {
            lease.finish(true).expect("the process has not forked");
        }
        let end = match (loss, lease.unlock()) {
            (Some(loss), _) if is_about_key(&loss) => End::KeyLost,
            (Some(_), _) => End::Expired,
            (None, Ok(())) => End::Released,
            (None, Err(error)) => {
                self.trace(lock, "fails to release", Some(&error));
                if error.status == Status::Lost { End::LostAtRelease } else { End::ReleaseFailed }
            }
        };
        let freed = match self.plan.kind {
            Kind::Scheduled => now().max(began + MIN_HOLD_MS * MS),
            Kind::Once if end.is_finished() => ended.max(asked + ONCE_WAIT_MS * MS),
            _ => now(),
        };
        Hold { token: lease.token().to_vec(), ended, end, freed }
    }

    fn trace(&self, lock: i64, verb: &str, error: Option<&Error>) {
        let name = lock_name(lock);
        match error {
            Some(error) => clock::trace(format_args!("client {} {verb} {name}: {error}", self.number)),
            None => clock::trace(format_args!("client {} {verb} {name}", self.number)),
        }
    }
}

/// When a machine calls next for a scheduled job. It leaves out the runs that were due during its last call.
fn next_due(asked: Time) -> Time {
    let period = PERIOD_MS * MS;
    asked + ((now() - asked) / period + 1) * period
}

fn is_about_key(loss: &Error) -> bool {
    loss.message.contains("its key") || loss.message.contains("the key")
}
