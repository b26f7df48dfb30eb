//! Calls the C API in any order, from up to three threads that share handles, leases and cancellers, on real servers.

use std::ffi::CString;
use std::ptr::{null, null_mut};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;

use redlock::ffi::*;

use super::choices::Choices;

/// The URLs of the servers, separated by commas. Must be set first.
pub static NODES: OnceLock<String> = OnceLock::new();

/// An object of the library, which is freed with its last user.
struct Object<T>(*mut T, unsafe extern "C" fn(*mut T));

// SAFETY: the header allows threads to share these objects through const pointers, and nothing else is passed on.
unsafe impl<T> Send for Object<T> {}
// SAFETY: as above.
unsafe impl<T> Sync for Object<T> {}

impl<T> Drop for Object<T> {
    fn drop(&mut self) {
        // SAFETY: this was the last user.
        unsafe { (self.1)(self.0) }
    }
}

/// A place for an object that threads share. An empty one stands for NULL.
struct Slot<T>(Mutex<Option<Arc<Object<T>>>>);

impl<T> Slot<T> {
    fn new() -> Slot<T> {
        Slot(Mutex::new(None))
    }

    fn get(&self) -> Option<Arc<Object<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn put(&self, object: Option<Object<T>>) {
        let before = std::mem::replace(
            &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner),
            object.filter(|object| !object.0.is_null()).map(Arc::new),
        );
        drop(before);
    }
}

struct Shared {
    handles: [Slot<redlock_t>; 2],
    leases: [Slot<redlock_lease_t>; 4],
    cancellers: [Slot<redlock_canceller_t>; 2],
}

/// `bytes`: the calls of each thread in turn, read with [`Choices`].
pub fn run(bytes: &[u8]) {
    let shared = Shared {
        handles: std::array::from_fn(|_| Slot::new()),
        leases: std::array::from_fn(|_| Slot::new()),
        cancellers: std::array::from_fn(|_| Slot::new()),
    };
    shared.handles[0].put(Some(connected()));
    thread::scope(|scope| {
        for part in bytes.chunks(bytes.len().div_ceil(3).max(1)) {
            scope.spawn(|| {
                let mut choices = Choices::new(part);
                while !choices.is_over() {
                    // SAFETY: each pointer is NULL or an object that this thread keeps alive during the call.
                    let status = unsafe { call(&shared, &mut choices) };
                    assert!((REDLOCK_E_RUN_FAILED..=REDLOCK_OK).contains(&status), "{status}");
                    assert_ne!(status, REDLOCK_E_INTERNAL);
                }
            });
        }
    });
}

fn connected() -> Object<redlock_t> {
    let listed = NODES.get().expect("set before").split(',').map(|url| CString::new(url).expect("a URL has no NUL"));
    let listed: Vec<CString> = listed.collect();
    let urls: Vec<_> = listed.iter().map(|url| url.as_ptr()).collect();
    let mut locks = null_mut();
    // SAFETY: the strings and outputs live during the call.
    let status = unsafe { redlock_new(urls.as_ptr(), urls.len(), null(), &raw mut locks, null_mut()) };
    assert_eq!(status, REDLOCK_OK);
    Object(locks, redlock_free)
}

fn pointer<T>(object: &Option<Arc<Object<T>>>) -> *const T {
    object.as_ref().map_or(null(), |object| object.0)
}

/// Makes one call and returns its status.
unsafe fn call(shared: &Shared, choices: &mut Choices<'_>) -> i32 {
    let handle = shared.handles[choices.byte() as usize / 128].get();
    let lease_slot = &shared.leases[choices.index(4)];
    let lease = lease_slot.get();
    let canceller_slot = &shared.cancellers[choices.index(2)];
    let canceller = canceller_slot.get();
    let (locks, held, flag) = (pointer(&handle), pointer(&lease), pointer(&canceller));
    let resource = choices.pick(&[c"a", c"b", c""]).as_ptr();
    let ttl_ms = choices.pick(&[50, 5, 0, 2_000]);
    let wait_ms = choices.pick(&[0, 2, -2]);
    let tag = u64::from(choices.byte() % 3);
    let mut error = null_mut();
    let wanted = if choices.flag() { &raw mut error } else { null_mut() };
    // SAFETY: guaranteed by the caller.
    let status = unsafe {
        match choices.byte() % 24 {
            0..=3 => {
                let mut new = null_mut();
                let status = redlock_lock(locks, resource, ttl_ms, wait_ms, &raw mut new, wanted);
                lease_slot.put(Some(Object(new, redlock_lease_free)));
                status
            }
            4 | 5 => {
                let request = request(resource, ttl_ms, wait_ms, tag, flag, choices);
                let mut new = null_mut();
                let status = redlock_lock_request(locks, request, &raw mut new, wanted);
                redlock_request_free(request);
                lease_slot.put(Some(Object(new, redlock_lease_free)));
                status
            }
            6 => {
                let request = request(resource, ttl_ms, wait_ms, tag, flag, choices);
                let status = redlock_submit_lock(locks, request, wanted);
                redlock_request_free(request);
                status
            }
            7 => redlock_unlock(held, wanted),
            8 => redlock_unlock_nowait(held),
            9 => redlock_extend(held, ttl_ms, wanted),
            10 => {
                lease_slot.put(None);
                REDLOCK_OK
            }
            11 => positive_is_fine(redlock_lease_wait_lost_cancellable(held, wait_ms, flag)),
            12 => look(held),
            13 => {
                let token = redlock_lease_token(held, null_mut());
                let resource = redlock_lease_resource(held, null_mut());
                if choices.flag() {
                    redlock_unlock_token(locks, resource, token, wanted)
                } else {
                    redlock_extend_token(locks, resource, token, ttl_ms, wanted)
                }
            }
            14 => {
                let mut inspection = null_mut();
                let status = redlock_inspect(locks, resource, &raw mut inspection, wanted);
                redlock_inspection_token(inspection, null_mut());
                redlock_inspection_free(inspection);
                status
            }
            15 => {
                let mut stats = null_mut();
                let status = redlock_stats(locks, &raw mut stats, wanted);
                redlock_stats_acquired(stats);
                redlock_stats_free(stats);
                status
            }
            16 => redlock_submit_unlock(held, tag, wanted),
            17 => redlock_submit_extend(held, ttl_ms, tag, wanted),
            18 => redlock_submit_inspect(locks, resource, tag, wanted),
            19 | 20 => {
                redlock_fd(locks);
                let status = redlock_process(locks);
                take_events(locks, lease_slot);
                status
            }
            21 => redlock_cancel(locks, tag),
            22 if flag.is_null() => {
                canceller_slot.put(Some(Object(redlock_canceller_new(), redlock_canceller_free)));
                REDLOCK_OK
            }
            22 => {
                let status = redlock_canceller_cancel(flag);
                canceller_slot.put(None);
                status
            }
            _ => {
                let status = redlock_close(locks, i32::from(choices.flag()), 5, wanted);
                shared.handles[choices.index(2)].put(Some(connected()));
                status
            }
        }
    };
    // SAFETY: NULL, or an error object that only this thread has.
    unsafe {
        if !error.is_null() {
            assert_eq!(redlock_error_code(error), status);
            assert!(!redlock_error_message(error).is_null());
        }
        redlock_error_free(error);
    }
    status
}

/// For functions that return 1 or 0 on success.
fn positive_is_fine(status: i32) -> i32 {
    status.min(REDLOCK_OK)
}

unsafe fn request(
    resource: *const std::ffi::c_char,
    ttl_ms: u64,
    wait_ms: i64,
    tag: u64,
    canceller: *const redlock_canceller_t,
    choices: &mut Choices<'_>,
) -> *mut redlock_request_t {
    let bits = choices.byte();
    // SAFETY: guaranteed by the caller.
    unsafe {
        let request = redlock_request_new();
        redlock_request_set_resource(request, resource);
        redlock_request_set_ttl_ms(request, ttl_ms);
        redlock_request_set_wait_ms(request, wait_ms);
        redlock_request_set_tag(request, tag);
        redlock_request_set_canceller(request, canceller);
        redlock_request_set_fence(request, i32::from(bits & 1 != 0));
        redlock_request_set_auto_extend(request, i32::from(bits & 2 != 0));
        redlock_request_set_report_remaining(request, i32::from(bits & 4 != 0));
        redlock_request_set_watch(request, i32::from(bits & 8 != 0));
        request
    }
}

unsafe fn look(lease: *const redlock_lease_t) -> i32 {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let remaining_ms = redlock_lease_remaining_ms(lease);
        assert!((0..=2_000).contains(&remaining_ms), "{remaining_ms}");
        redlock_lease_fence(lease);
        redlock_lease_state(lease);
        redlock_lease_node_count_held(lease);
    }
    REDLOCK_OK
}

unsafe fn take_events(locks: *const redlock_t, lease_slot: &Slot<redlock_lease_t>) {
    // SAFETY: guaranteed by the caller. Only this thread has the event.
    unsafe {
        loop {
            let event = redlock_next_event(locks);
            if event.is_null() {
                return;
            }
            let lease = redlock_event_take_lease(event);
            if !lease.is_null() {
                lease_slot.put(Some(Object(lease, redlock_lease_free)));
            }
            redlock_inspection_free(redlock_event_take_inspection(event));
            redlock_event_free(event);
        }
    }
}
