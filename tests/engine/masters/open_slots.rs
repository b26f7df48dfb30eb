//! A migration that stops half-way, so that the cluster keeps refusing requests with several keys. Calls may fail then,
//! but a held lock is never reported as lost before its deadline.

use modelled::core::report::Status;
use modelled::engine::{Error, Lease, LockRequest, Options, Redlock};
use modelled::explore::explore_long;
use modelled::net::sys::below;
use modelled::servers::cluster;

use super::{client_with, sleep_ms, slot_of, url};
use crate::{close, request};

const NAME: &str = "{job}:a";

/// A held lock in a slot that is half moved.
struct Scene {
    holder: Redlock,
    /// A client that knows only the lock's name and token.
    other: Redlock,
    /// The last one is the lock to test. Those before it have the first permits of a semaphore.
    leases: Vec<Lease>,
    importer: usize,
}

/// Each lock type, with its number of holders and the number of keys that they have together.
fn kinds() -> [(LockRequest, usize, u32); 8] {
    let plain = || request(NAME);
    let two_names = || LockRequest { more_resources: vec![b"{job}:b".to_vec()], ..plain() };
    [
        (plain(), 1, 1),
        (LockRequest { fence: true, ..plain() }, 1, 2),
        (LockRequest { min_hold_ms: 50, ..plain() }, 1, 1),
        (two_names(), 1, 2),
        (LockRequest { limit: 2, ..plain() }, 1, 1),
        (LockRequest { limit: 2, ..plain() }, 2, 2),
        (LockRequest { shared: true, ..plain() }, 1, 2),
        (LockRequest { shared: true, ..two_names() }, 1, 4),
    ]
}

impl Scene {
    /// Chooses a lock type and the keys that have moved. Half of the scenes have a prefix with a hash tag, which selects
    /// other code.
    fn random() -> Scene {
        let kinds = kinds();
        // `moved` has a bit for each of the slot's keys.
        let choices =
            Vec::from_iter(kinds.iter().flat_map(|kind| (0..1_u32 << kind.2).map(move |moved| (kind, moved))));
        let (&(ref wanted, holders, key_count), moved) = choices[below(choices.len() as u64) as usize];
        let prefix = ["", "{locks}:"][below(2) as usize];
        let masters = cluster::form(2);
        let options = Options { key_prefix: prefix.into(), ..Options::default() };
        let [holder, other] = [(); 2].map(|()| client_with(&url(masters[0]), &options));
        let leases = (0..holders).map(|_| holder.lock(wanted).expect("a free lock")).collect();
        let slot = slot_of(&format!("{prefix}{NAME}"));
        let (importer, keys) = (masters[usize::from(cluster::owner(slot) == masters[0])], cluster::keys_in(slot));
        assert_eq!(keys.len(), key_count as usize, "{keys:?}");
        cluster::begin_migration(slot, importer);
        for (_, key) in keys.iter().enumerate().filter(|(at, _)| moved & (1 << at) != 0) {
            assert!(cluster::migrate_chosen_key(key, importer));
        }
        Scene { holder, other, leases, importer }
    }

    fn lease(&self) -> &Lease {
        self.leases.last().expect("a holder")
    }

    fn finish_move(&self) {
        let slots = [slot_of(NAME), slot_of("{locks}")];
        slots.into_iter().for_each(|slot| cluster::move_slot(slot, self.importer));
    }

    /// Checks that the releases have arrived, so that a writer gets the lock.
    fn assert_free(self) {
        // A refused release is repeated once a second.
        sleep_ms(2_000);
        let writer = LockRequest { wait_ms: 0, more_resources: vec![b"{job}:b".to_vec()], ..request(NAME) };
        self.other.lock(&writer).expect("a free lock").unlock().expect("a release");
        drop(self.leases);
        close(self.holder, &[]);
        close(self.other, &[]);
    }
}

/// Returns whether the call has succeeded. Otherwise its error must be one that invites another try.
#[track_caller]
fn succeeds(result: Result<(), Error>) -> bool {
    result.inspect_err(|error| assert_eq!(error.status, Status::NoQuorum, "{error}")).is_ok()
}

#[test]
fn a_holder_is_told_of_no_loss_while_its_slot_stays_open() {
    explore_long(150, || {
        let scene = Scene::random();
        assert!(!scene.lease().wait_lost(5_000, None).expect("a wait"), "{:?}", scene.lease().check());
        succeeds(scene.lease().extend(60_000));
        scene.lease().check().expect("a held lock");
        scene.leases.iter().for_each(|lease| _ = succeeds(lease.unlock()));
        scene.finish_move();
        scene.assert_free();
    });
}

#[test]
fn a_call_by_token_reports_no_loss_while_its_slot_stays_open_and_can_be_repeated() {
    explore_long(150, || {
        let mut scene = Scene::random();
        // The holder hands the lock on, or it would restore the released key on the new master.
        let token = scene.leases.pop().expect("a holder").token().to_vec();
        let (name, token) = (NAME.as_bytes(), &*token);
        succeeds(scene.other.extend_token(name, token, 60_000));
        let is_released = succeeds(scene.other.unlock_token(name, token));
        scene.finish_move();
        // If the search has succeeded and the release was refused, the client repeats that release itself.
        if !is_released && let Err(error) = scene.other.unlock_token(name, token) {
            assert_eq!(error.status, Status::Lost, "{error}");
        }
        scene.leases.iter().for_each(|lease| lease.unlock().expect("a release"));
        scene.assert_free();
    });
}
