//! The router's methods that combine the results of all machines. To a caller, a cluster is one node: its counters are
//! the sums of those of its masters, and its state is that of the least healthy master.

use super::calls::{CallId, LinkId, RoutedLeaseId, cast_id};
use super::cluster::{Cluster, Master};
use super::{Machines, Router, master_address};
use crate::core::claim::Claim;
use crate::core::machine::Machine;
use crate::core::machine::census::Census;
use crate::core::machine::closing::Closing;
use crate::core::machine::leftovers::Leftovers;
use crate::core::machine::notes::NodeProblem;
use crate::core::operation::{LeaseId, OpId};
use crate::core::request::NodeId;
use crate::core::slot::HashSlot;
use crate::core::stats::Stats;
use crate::core::time::Now;

impl Router {
    /// Whether the predicate `is` holds for any of the handle's machines.
    pub fn any_machine(&self, is: impl Fn(&Machine) -> bool) -> bool {
        match &self.0 {
            Machines::One(machine) => is(machine),
            Machines::Cluster(cluster) => cluster.any_machine(&is),
        }
    }

    /// Calls `time` with each machine, and returns the earliest result.
    pub fn earliest_of_machines(&self, time: impl Fn(&Machine) -> Option<u64>) -> Option<u64> {
        match &self.0 {
            Machines::One(machine) => time(machine),
            Machines::Cluster(cluster) => cluster.earliest_of_machines(&time),
        }
    }

    /// Calls `visit` with each machine. `visit` must not start an operation, because the router would have no id for
    /// it.
    pub fn for_each_machine(&mut self, mut visit: impl FnMut(&mut Machine)) {
        match &mut self.0 {
            Machines::One(machine) => visit(machine),
            Machines::Cluster(cluster) => cluster.for_each_machine(&mut visit),
        }
    }

    /// Each machine with its number, and with the address to name in messages.
    fn machines(&self) -> impl Iterator<Item = (LinkId, &Machine, &str)> {
        let one = (!self.routes_by_slot()).then(|| (0, self.machine_of_link(0).0, ""));
        let of_masters = self.cluster().into_iter().flat_map(Cluster::masters_and_paused);
        one.into_iter().chain(of_masters.map(|(number, Master { machine, address, .. })| (number, machine, &**address)))
    }

    #[inline(always)]
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        match &self.0 {
            Machines::One(machine) => machine.next_deadline(),
            Machines::Cluster(cluster) => cluster
                .earliest_of_machines(&Machine::next_deadline)
                .into_iter()
                .chain(cluster.backoffs.next_deadline())
                .min(),
        }
    }

    #[must_use]
    pub fn is_due(&self, now: Now) -> bool {
        match &self.0 {
            Machines::One(machine) => machine.is_due(now),
            Machines::Cluster(cluster) => {
                cluster.any_machine(&|machine| machine.is_due(now))
                    || cluster.backoffs.next_deadline().is_some_and(|due| due <= now.mono_ns)
            }
        }
    }

    #[inline(always)]
    #[must_use]
    pub fn has_unfinished_work(&self) -> bool {
        match &self.0 {
            Machines::One(machine) => machine.has_unfinished_work(),
            Machines::Cluster(cluster) => {
                let is_connecting = |master: &Master| master.machine.is_connecting_for_restart_guard();
                cluster.any_machine(&Machine::has_unfinished_work) || cluster.masters.iter().any(is_connecting)
            }
        }
    }

    pub fn has_leases_that_extend(&mut self) -> bool {
        let mut has_any = false;
        self.for_each_machine(|machine| has_any = has_any || machine.has_leases_that_extend());
        has_any
    }

    pub(crate) fn has_leases_that_extend_without_loop(&mut self) -> bool {
        let mut has_any = false;
        self.for_each_machine(|machine| has_any = has_any || machine.has_leases_that_extend_without_loop());
        has_any
    }

    pub fn take_first_extension(&mut self) -> Option<u64> {
        let mut first = None;
        self.for_each_machine(|machine| first = first.into_iter().chain(machine.take_first_extension()).min());
        first
    }

    fn call_id(&self, master: LinkId, local: OpId) -> Option<CallId> {
        self.cluster().map_or(Some(cast_id(local)), |cluster| cluster.calls.router_id(master, local))
    }

    fn collect_leases(&self, list: impl Fn(&Machine) -> Vec<LeaseId>) -> Vec<RoutedLeaseId> {
        let router_id = |master, id| self.cluster().map_or(Some(cast_id(id)), |it| it.leases.router_id(master, id));
        let local = self
            .machines()
            .flat_map(|(master, machine, _)| list(machine).into_iter().map(move |local| (master, local)));
        local.filter_map(|(master, local)| router_id(master, local)).collect()
    }

    #[must_use]
    pub fn held_leases(&self, now: Now) -> Vec<RoutedLeaseId> {
        self.collect_leases(|machine| machine.held_leases(now).collect())
    }

    #[must_use]
    pub fn leases_cut_short(&self, now: Now) -> Vec<RoutedLeaseId> {
        self.collect_leases(|machine| machine.leases_cut_short(now))
    }

    /// The calls in progress. With one machine, they include its automatic extensions.
    pub fn calls_in_progress(&self) -> impl Iterator<Item = CallId> {
        let local =
            self.machines().flat_map(|(master, machine, _)| machine.operations().map(move |local| (master, local)));
        local.filter_map(|(master, local)| self.call_id(master, local))
    }

    pub fn waiting_lock_calls(&self, until_mono_ns: u64) -> impl Iterator<Item = (CallId, &Claim, u64)> {
        let local = self
            .machines()
            .flat_map(move |(master, machine, _)| machine.waits(until_mono_ns).map(move |it| (master, it)));
        local.filter_map(|(master, (local, claim, since))| Some((self.call_id(master, local)?, claim, since)))
    }

    /// Returns the machine of the least healthy cluster master, or the handle's only machine, together with the address
    /// to show in messages.
    fn least_healthy_master(&self, now: Now) -> (&Machine, &str) {
        match &self.0 {
            Machines::One(machine) => (machine, ""),
            Machines::Cluster(cluster) => {
                let worst = cluster.masters.iter().rev().max_by_key(|master| master.machine.master_health(now));
                let worst = worst.unwrap_or(&cluster.paused);
                (&worst.machine, &worst.address)
            }
        }
    }

    #[must_use]
    pub fn node_count(&self) -> usize {
        self.machine_of_link(0).0.node_count()
    }

    /// Whether the node is connected. A cluster counts as connected if at least one master is connected and no master
    /// has failed.
    #[must_use]
    pub fn is_connected(&self, now: Now, node: NodeId) -> bool {
        self.least_healthy_master(now).0.is_connected(node)
    }

    #[must_use]
    pub fn node_problem(&self, now: Now, node: NodeId) -> Option<NodeProblem> {
        self.least_healthy_master(now).0.node_problem(now, node)
    }

    #[must_use]
    pub fn node_note(&self, now: Now, node: NodeId) -> Option<Box<str>> {
        let (machine, address) = self.least_healthy_master(now);
        let mut note = machine.node_note(now, node)?;
        master_address::add_address_to_text(&mut note, address);
        Some(note)
    }

    #[must_use]
    pub fn stats(&self, now: Now) -> Stats {
        let cluster = match &self.0 {
            Machines::One(machine) => return machine.stats(),
            Machines::Cluster(cluster) => cluster,
        };

        let mut sum = Stats::default();
        for (_, master) in cluster.masters_and_paused() {
            sum.add(&master.machine.stats());
        }
        sum.nodes[0].reconnects += cluster.former_reconnects;
        sum.nodes[0].is_up = self.least_healthy_master(now).0.stats().nodes[0].is_up;
        sum
    }

    #[must_use]
    pub fn leftovers(&self, now: Now) -> Leftovers {
        self.machines()
            .fold(Leftovers::default(), |sum, (_, machine, _)| sum_leftovers(sum, machine.count_leftover_locks(now)))
    }

    pub fn pursue_releases(&mut self, now: Now) -> Leftovers {
        let mut sum = Leftovers::default();
        self.for_each_machine(|machine| sum = sum_leftovers(sum, machine.redial_for_leftover_locks(now)));
        sum
    }

    #[must_use]
    pub fn dropped_releases(&self, now: Now) -> usize {
        self.machines().map(|(_, machine, _)| machine.dropped_release_count(now)).sum()
    }

    /// The addresses of the masters on which locks would stay taken if the process exited now.
    #[must_use]
    pub fn masters_with_leftovers(&self, now: Now) -> Vec<&str> {
        let has_any = |machine: &Machine| {
            machine.count_leftover_locks(now) != Leftovers::default() || machine.dropped_release_count(now) > 0
        };
        let masters = self.machines().filter(|(_, machine, address)| !address.is_empty() && has_any(machine));
        let mut addresses: Vec<&str> = masters.map(|(_, _, address)| address).collect();

        // The last address may be a duplicate, because the machine of the paused slots borrows the address of a master.
        if addresses.split_last().is_some_and(|(last, others)| others.contains(last)) {
            addresses.pop();
        }
        addresses
    }

    /// A hash slot that the cluster's masters keep redirecting to each other, if there is one.
    #[must_use]
    pub fn slot_in_redirect_loop(&self) -> Option<HashSlot> {
        self.cluster()?.backoffs.slot_in_redirect_loop()
    }

    /// Advances the handle's close on every machine. Returns whether the close should keep waiting for any of them.
    pub fn continue_close(&mut self, now: Now, closing: &mut Closing) -> bool {
        let cluster = match &mut self.0 {
            Machines::One(machine) => return machine.is_worth_waiting(now, closing),
            Machines::Cluster(cluster) => cluster,
        };

        // There is one entry per master, and a last one for the paused slots. A master that is added during the close
        // inherits that last entry.
        closing.of_masters.resize_with(cluster.masters.len() + 1, || Closing::new(now));
        let mut of_masters = closing.of_masters.iter_mut();
        let mut is_worth_it = false;

        cluster.for_each_machine(&mut |machine| {
            if let Some(progress) = of_masters.next() {
                progress.has_timeout = closing.has_timeout;
                progress.is_last_release_sent = closing.is_last_release_sent;
                machine.exclude_idle_time_from_silence(progress);
                is_worth_it |= machine.is_worth_waiting(now, progress);
            }
        });
        is_worth_it
    }

    /// How many more locks a close can release now, even if they are all on one master.
    #[must_use]
    pub fn room_for_releases(&self, closing: &Closing) -> usize {
        match &self.0 {
            Machines::One(machine) => machine.room_for_releases(closing),
            Machines::Cluster(cluster) => {
                let of_masters = cluster.masters.iter().zip(&closing.of_masters);
                of_masters.map(|(master, its)| master.machine.room_for_releases(its)).min().unwrap_or(0)
            }
        }
    }

    /// Counts the stored state of all machines. The count includes the router's ids, so that tests notice if ids leak.
    #[must_use]
    pub fn census(&self) -> Census {
        let mut sum = Census::default();
        for (_, machine, _) in self.machines() {
            let Census { operations, leases, resources, callers_tokens, timers, parked, in_flight, pending_releases } =
                machine.census();
            sum.operations += operations;
            sum.leases += leases;
            sum.resources += resources;
            sum.callers_tokens += callers_tokens;
            sum.timers += timers;
            sum.parked += parked;
            sum.in_flight += in_flight;
            sum.pending_releases += pending_releases;
        }

        if let Machines::Cluster(cluster) = &self.0 {
            sum.operations = sum.operations.max(cluster.calls.len());
            sum.leases = sum.leases.max(cluster.leases.len());
        }
        sum
    }
}

fn sum_leftovers(sum: Leftovers, more: Leftovers) -> Leftovers {
    Leftovers {
        unconfirmed: sum.unconfirmed + more.unconfirmed,
        granted: sum.granted + more.granted,
        unreplicated: sum.unreplicated + more.unreplicated,
        needs_nodes: sum.needs_nodes || more.needs_nodes,
    }
}
