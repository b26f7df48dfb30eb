//! The dialer of one of several masters of a cluster.

use super::{Dialer, Phase};
use crate::core::redial::Redial;
use crate::core::time::Now;
use crate::engine::connection::contacts::{Contact, MasterContact};
use crate::engine::connection::registration::Registration;
use crate::redis::cluster::ServerAddress;
use crate::redis::cluster::layout::Seek;

impl Dialer {
    /// Returns a dialer for another master, which does nothing until [`Dialer::wake`] is called.
    pub(in crate::engine) fn sibling(&self) -> Dialer {
        let dialer = Dialer::new(self.route.sibling(), self.login.clone(), self.timeouts);
        let (seek, phase) = (Some(Seek::default()), Phase::Resting { until_mono_ns: u64::MAX });
        Dialer { renewal: self.renewal.sibling(), seek, phase, ..dialer }
    }

    /// Whether the client knows of several masters.
    pub(in crate::engine) fn is_routed(&self) -> bool {
        self.seek.as_ref().is_some_and(Seek::is_routed)
    }

    /// Schedules the first connection attempt.
    pub(in crate::engine) fn wake(&mut self, now: Now) {
        self.route.go_home();
        self.phase = Phase::Resting { until_mono_ns: now.mono_ns };
    }

    /// Forgets the master, and waits for [`Dialer::wake`]. The credentials and their schedule stay.
    pub(in crate::engine) fn retire(&mut self, registration: &mut Registration) {
        self.close(registration);
        (self.seek, self.layout, self.route.home) = (Some(Seek::default()), None, None);
        (self.redial, self.interrupted_back_off) = (Redial::default(), None);
    }

    pub(in crate::engine) fn home(&self) -> Option<&ServerAddress> {
        self.route.home.as_ref()
    }

    pub(in crate::engine) fn set_home(&mut self, home: Option<ServerAddress>) {
        self.route.home = home;
    }

    pub(in crate::engine) fn hear_of(&mut self, master: ServerAddress) {
        self.route.hear_of(master);
    }

    pub(in crate::engine) fn master_contact(&self) -> Option<MasterContact> {
        let (address, endpoint) = self.route.home_endpoint()?;
        Some(MasterContact { address, contact: Contact { endpoint, login: self.login.clone() } })
    }
}
