//! Checks each master of a cluster whose locks are spread over all of them, and each of their replicas.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;

use redis::Value;
use redlock::core::slot::HASH_SLOTS;
use redlock::core::timeouts::Timeouts;
use redlock::engine::Options;
use serde_json::json;

use super::clients::Target;
use super::cure::Cure;
use super::exam::{Exam, examine, has_hash_tag, summary};
use super::finding::{Finding, Severity, print_all, verdict};
use super::findings::{check_clocks, check_master, check_replica, check_round_trip};
use super::outage::Ttls;
use super::proxy::check_proxy;
use super::refusals::{check_tracking, describe_unreachable};
use super::report::Report;
use crate::args::Connection;
use crate::exit;
use crate::masters::{self, Master};
use crate::nodes;
use crate::probe::{Probe, ProbeResult, is_refusal};

/// The replies of all members. The `nodes` of its findings are indexes of `members`.
pub struct Cluster {
    /// Each master, followed by its replicas.
    members: Vec<Member>,
    /// The result of examining each member of the cluster.
    exams: Vec<ProbeResult<Exam>>,
    /// How many slots have no master.
    unserved_slots: usize,
    /// The findings about the proxy through which clients reach the members.
    about_proxy: Vec<Finding>,
}

struct Member {
    address: String,
    /// For a replica, the index of its master.
    master: Option<usize>,
    /// The user may not call ASKING. Only masters are checked.
    refuses_asking: bool,
    /// The master is importing or migrating a slot.
    has_moving_slot: bool,
}

impl Cluster {
    /// Examines the discovered masters and their replicas at the same time.
    pub fn examine(target: &Target, discovered: Vec<(Master, ProbeResult<Probe>)>) -> Cluster {
        let (masters, probes): (Vec<_>, Vec<_>) = discovered.into_iter().unzip();

        let mut members = Vec::new();
        let mut visits = Vec::new();
        for (master, mut probe) in masters.iter().zip(probes) {
            let at = members.len();
            let refuses_asking = match &mut probe {
                Ok(probe) => probe.ask::<Value>(&["ASKING"]).is_err_and(|error| is_refusal(&error)),
                Err(_) => false,
            };
            let has_moving_slot = master.share.is_moving();
            members.push(Member { address: master.address.clone(), master: None, refuses_asking, has_moving_slot });
            visits.push((probe.map(|probe| probe.contact().clone()), &master.share));

            for replica in &master.replicas {
                let address = replica.address.clone();
                members.push(Member { address, master: Some(at), refuses_asking: false, has_moving_slot: false });
                visits.push((Ok(replica.contact.clone()), &master.share));
            }
        }

        let exams = nodes::in_parallel(visits, |(server, share)| examine(target, &server?, Some(share)));

        let served: BTreeSet<_> = masters.iter().flat_map(|master| &master.share.slots).collect();
        // If no master has answered, nothing is known about the slots.
        let unserved_slots = if served.is_empty() { 0 } else { usize::from(HASH_SLOTS) - served.len() };
        Cluster { members, exams, unserved_slots, about_proxy: Vec::new() }
    }

    /// Examines the members behind a proxy, which hides their settings. The trial's locks still go through the proxy.
    /// Returns `None` if the node is no such proxy, if the library cannot connect to it, or if the members can be reached
    /// only through it.
    pub fn examine_behind_proxy(target: &Target, node: &Exam) -> Option<Cluster> {
        let settings = target.settings;
        if !node.is_cluster_proxy() || node.cluster_size < 2 || has_hash_tag(&settings.options) {
            return None;
        }
        if node.connection_error.is_some() {
            return None;
        }

        let client = &target.connect_clients().as_ref().ok()?.holder;
        let mut probe = Probe::open(target.contacts.server.as_ref()?, target.timeouts).ok()?;
        let known = masters::behind_proxy(client, &mut probe);

        let mut cluster = Cluster::examine(target, masters::discover_once(client, known));
        for finding in check_tracking(0, node).into_iter().chain(check_proxy(0, node, &settings.options)) {
            // The proxy is no member, so the message itself must name it.
            let message = format!("node 1 {}", finding.message);
            cluster.about_proxy.push(Finding { nodes: Vec::new(), message, ..finding });
        }
        if cluster.exams.iter().any(Result::is_ok) { Some(cluster) } else { None }
    }

    /// Returns all findings, most severe first.
    pub fn check_all(&self, ttls: Ttls, options: &Options, timeouts: Timeouts) -> Vec<Finding> {
        let mut found = Vec::new();
        for (at, _) in self.members_with_master(None) {
            found.extend(self.check_master(at, ttls, options, timeouts));
        }
        for (at, _) in self.members.iter().enumerate().filter(|(_, member)| member.master.is_some()) {
            found.extend(self.check_replica(at, options));
        }
        found.extend(check_clocks(&self.exams, options));

        // A replica grants no locks, so the guarantee holds until it takes over.
        for finding in &mut found {
            if finding.nodes.iter().all(|&at| self.members[at].master.is_some()) {
                finding.severity = finding.severity.min(Severity::Warning);
            }
        }

        if self.unserved_slots > 0 {
            let message = format!(
                "no master has {} of the {HASH_SLOTS} slots: their names cannot be locked",
                self.unserved_slots
            );
            let cure = "first finish any half-moved slot (see \"Finishing an interrupted move\" in docs/cluster.md), and then \
                        run `redis-cli --cluster fix` with the address of a member";
            found.push(Finding::new(Severity::Error, "slots", vec![], message).with_cure(cure));
        }

        let mut found = merge_findings(found);
        found.extend_from_slice(&self.about_proxy);
        found.sort_by_key(|finding| Reverse(finding.severity));
        found
    }

    fn check_master(&self, at: usize, ttls: Ttls, options: &Options, timeouts: Timeouts) -> Vec<Finding> {
        let exam = match &self.exams[at] {
            Ok(exam) => exam,
            Err(error) => return vec![describe_unreachable(at, error)],
        };
        let mut found = check_master(at, exam, ttls, options);

        // All CLUSTERDOWN errors have one cause, which is usually another master.
        let is_cluster_down = |finding: &Finding| finding.message.contains("CLUSTERDOWN");
        if found.iter().any(is_cluster_down) {
            found.retain(|finding| !is_cluster_down(finding));
            let message = "refuses all locks, because the cluster is down (CLUSTERDOWN)";
            let cure = "start the master that has failed, or let its replica take over; `redis-cli --cluster check HOST:PORT` \
                        shows which slots are not served";
            found.push(Finding::new(Severity::Error, "refusal", vec![at], message).with_cure(cure));
        }

        // Each master is needed for its names, so it gets the longer timeout. The advice for the slowest master suits all.
        let masters = self.members_with_master(None).filter_map(|(at, _)| self.exams[at].as_ref().ok());
        let slowest = masters.max_by_key(|exam| exam.round_trip).unwrap_or(exam);
        let own = check_round_trip(at, exam, ttls.own, timeouts.query_timeout_ms());
        let is_own = |finding: &Finding| own.iter().any(|other| other.check == finding.check);
        found.extend(check_round_trip(at, slowest, ttls.own, timeouts.query_timeout_ms()).into_iter().filter(is_own));

        found.extend(self.check_membership(at, exam));
        found
    }

    /// The findings that only a cluster's master can have: about moving slots, and a missing replica.
    fn check_membership(&self, at: usize, exam: &Exam) -> Vec<Finding> {
        let mut found = Vec::new();
        if self.members[at].refuses_asking {
            let user = exam.acl_user();
            let message =
                format!("does not permit {user} the command ASKING: locks fail while their slot moves (NOPERM)");
            let cure = Cure::permit(exam, "+asking");
            found.push(Finding::new(Severity::Warning, "permission", vec![at], message).with_cure(cure));
        }

        if self.members[at].has_moving_slot {
            let message =
                "has a half-moved slot (MIGRATING or IMPORTING): its locks can fail until the move is finished";
            let cure = "wait if a resharding is in progress; otherwise follow \"Finishing an interrupted move\" in docs/cluster.md";
            found.push(Finding::new(Severity::Warning, "moving-slot", vec![at], message).with_cure(cure));
        }

        if self.members_with_master(Some(at)).next().is_none() {
            let message = "has no replica: nobody can lock its names while it is down, and by default the cluster then \
                           refuses all other names too";
            let cure = "add replicas with `redis-cli --cluster add-node`; with `cluster-require-full-coverage no`, the other \
                        masters keep working";
            found.push(Finding::new(Severity::Note, "no-replica", vec![at], message).with_cure(cure));
        }
        found
    }

    fn check_replica(&self, at: usize, options: &Options) -> Vec<Finding> {
        let exam = match &self.exams[at] {
            Ok(exam) => exam,
            Err(error) => return vec![describe_unreachable(at, error)],
        };

        let mut found = check_replica(at, exam, options);
        if exam.info_field("master_link_status") == "down" {
            let message = "is not connected to its master, so it lacks the latest locks";
            let cure =
                "wait if it is still copying the data; otherwise see its log, and check masteruser and masterauth";
            found.push(Finding::new(Severity::Warning, "replica-link", vec![at], message).with_cure(cure));
        }
        found
    }

    /// The replicas of a master with their indexes, or the masters for `None`.
    fn members_with_master(&self, master: Option<usize>) -> impl Iterator<Item = (usize, &Member)> {
        self.members.iter().enumerate().filter(move |(_, member)| member.master == master)
    }

    pub fn print(&self, connection: &Connection, url: &str, found: &[Finding]) -> io::Result<()> {
        let mut report = Report::on_stdout();
        if connection.json {
            return report.verbatim(0, &exit::printable_json(&self.to_json(url, found)));
        }

        if !connection.quiet {
            report.prose(0, &format!("node 1 {url}: a cluster"))?;
            for (member, exam) in self.members.iter().zip(&self.exams) {
                let indent = if member.master.is_some() { 4 } else { 2 };
                report.prose(indent, &format!("{}: {}", member.name(), summary(exam)))?;
            }
        }
        print_all(&mut report, found, |finding| self.name_subject(&finding.nodes))?;

        if !connection.quiet {
            report.prose(0, &verdict(found))?;
        }
        Ok(())
    }

    /// Says whom a finding concerns: `each master: `, or `master 10.0.0.1:6379: `.
    fn name_subject(&self, concerned: &[usize]) -> String {
        let mut words = Vec::new();
        for (is_replica, all) in [(false, "each master"), (true, "each replica")] {
            let is_of_kind = |at: &usize| self.members[*at].master.is_some() == is_replica;
            let some: Vec<usize> = concerned.iter().copied().filter(is_of_kind).collect();
            if some.len() > 1 && some.len() == (0..self.members.len()).filter(is_of_kind).count() {
                words.push(all.to_owned());
            } else {
                words.extend(some.into_iter().map(|at| self.members[at].name()));
            }
        }
        if words.is_empty() { String::new() } else { format!("{}: ", words.join(", ")) }
    }

    /// The cluster is node 1, and is described by its slowest master.
    fn to_json(&self, url: &str, found: &[Finding]) -> serde_json::Value {
        let exams = self.members_with_master(None).map(|(at, master)| (master.address.as_str(), &self.exams[at]));
        let slowest = |exams: &Vec<&Exam>| exams.iter().max_by_key(|exam| exam.round_trip).map(|exam| exam.to_json());
        let mut node =
            masters::to_json(("url", url), &masters::all_answers(exams), |all| slowest(all).unwrap_or_default());

        let member = |(at, member): (usize, &Member)| {
            masters::to_json(("address", &member.address), &self.exams[at], Exam::to_json)
        };
        let master = |(at, master)| {
            let mut master = member((at, master));
            master["replicas"] = self.members_with_master(Some(at)).map(member).collect();
            master
        };
        node["masters"] = self.members_with_master(None).map(master).collect();

        let finding = |finding: &Finding| {
            let mut object = finding.to_json();
            object["nodes"] = json!([1]);
            object["addresses"] = finding.nodes.iter().map(|&at| self.members[at].address.as_str()).collect();
            object
        };
        json!({ "nodes": [node], "findings": found.iter().map(finding).collect::<Vec<_>>() })
    }
}

impl Member {
    fn name(&self) -> String {
        format!("{} {}", if self.master.is_some() { "replica" } else { "master" }, self.address)
    }
}

/// Merges the findings that say the same about several members. The cure of a master with replicas is kept, because it
/// covers them too.
fn merge_findings(found: Vec<Finding>) -> Vec<Finding> {
    let mut merged: Vec<Finding> = Vec::new();
    for finding in found {
        let Some(other) = merged.iter_mut().find(|other| are_equivalent(other, &finding)) else {
            merged.push(finding);
            continue;
        };

        other.nodes.extend(finding.nodes);
        other.severity = other.severity.max(finding.severity);
        if finding.cure.as_ref().is_some_and(Cure::covers_replicas) {
            other.cure = finding.cure;
        }
    }
    merged
}

/// Cures with the same commands may differ in their remarks, which say more for a master with replicas.
fn are_equivalent(one: &Finding, other: &Finding) -> bool {
    let has_same_cure = match (&one.cure, &other.cure) {
        (Some(one), Some(other)) if !one.commands().is_empty() => one.commands() == other.commands(),
        (one, other) => one == other,
    };
    one.check == other.check && one.message == other.message && has_same_cure
}
