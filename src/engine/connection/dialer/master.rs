//! The dialer of one of several masters of a cluster.

use super::{Dialer, Phase};
use crate::core::redial::Redial;
use crate::core::router::{ServerAddress, SoughtMaster};
use crate::core::time::Now;
use crate::engine::connection::contacts::{Contact, MasterContact};
use crate::engine::connection::registration::Registration;

impl Dialer {
    /// Returns a dialer for another master, which does nothing until [`Dialer::wake`] is called.
    pub(in crate::engine) fn sibling(&self) -> Dialer {
        let dialer = Dialer::new(self.route.sibling(), self.login.clone(), self.timeouts);
        let phase = Phase::Resting { until_mono_ns: u64::MAX };
        Dialer { renewal: self.renewal.sibling(), accepts_several_masters: true, phase, ..dialer }
    }

    /// Whether the client knows of several masters.
    pub(in crate::engine) fn is_routed(&self) -> bool {
        self.sought.is_routed()
    }

    /// Schedules the first connection attempt.
    pub(in crate::engine) fn wake(&mut self, now: Now) {
        self.route.try_last_address();
        self.phase = Phase::Resting { until_mono_ns: now.mono_ns };
    }

    /// Forgets the master, and waits for [`Dialer::wake`]. The credentials and their schedule stay.
    pub(in crate::engine) fn retire(&mut self, registration: &mut Registration) {
        self.close(registration);
        (self.sought, self.topology, self.route.last_address) = (SoughtMaster::default(), None, None);
        (self.redial, self.interrupted_back_off) = (Redial::default(), None);
    }

    pub(in crate::engine) fn contact_for(&self, member: &ServerAddress) -> MasterContact {
        let seed = self.route.seed_at(member);
        MasterContact {
            address: seed.address(),
            contact: Contact { endpoint: seed.endpoint, login: self.login.clone() },
        }
    }
}
