//! The released ways of telling the machine something, for Rust programs that run it themselves. They are converted to
//! a [`MachineEvent`], which the engine and the simulators pass directly.

use super::{Context, Machine};
use crate::core::causes::Causes;
use crate::core::event::MachineEvent;
use crate::core::operation::Input;
use crate::core::request::{Lineage, NodeId, ServerInfo};
use crate::core::state::by_node::ByNode;
use crate::core::time::Now;

/// The facts that a program has passed ahead of the [`Input`] to which they belong.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct NotedFacts {
    lineage: Lineage,
    failed_mono_ns: ByNode<u64>,
}

impl NotedFacts {
    /// Joins an input with the facts that were noted for it.
    fn complete(&mut self, input: Input) -> MachineEvent {
        match input {
            Input::Dialing { node } => MachineEvent::Dialing { node },
            Input::Up { node, info } => MachineEvent::Up { node, info, lineage: std::mem::take(&mut self.lineage) },
            Input::Aside { node, info } => MachineEvent::Importer { node, info },
            Input::Down { node, fault } => {
                let failed_mono_ns = self.failed_mono_ns.get(node).copied();
                self.failed_mono_ns.set(node, None);
                MachineEvent::Down { node, fault: fault.into(), failed_mono_ns }
            }
            Input::Rephrase { node, fault } => MachineEvent::Rephrase { node, fault },
            Input::Reply { node, reply } => MachineEvent::Reply { node, reply, refusal: None, causes: Causes::NONE },
            Input::Push { node, push } => MachineEvent::Invalidated { node, invalidation: push.into() },
            Input::Tick => MachineEvent::Tick,
            Input::Cancel { op, status } => MachineEvent::Cancel { op, status },
            Input::Expired { lease } => MachineEvent::Expired { lease },
        }
    }
}

impl Machine {
    /// Advances the machine by one event, such as a node's reply, a connection change or a timer tick. Collect the
    /// resulting requests and results with `poll_output`.
    pub fn handle(&mut self, cx: &mut Context<'_>, input: Input) {
        let event = self.noted.complete(input);
        self.on_event(cx, event);
    }

    /// Records where the data of a newly connected server comes from. Call it before each `Input::Up`, with the same
    /// `info`. Without it, a promoted replica that has restarted recently is assumed to have lost keys.
    pub fn note_lineage(&mut self, _info: &ServerInfo, lineage: Lineage) {
        self.noted.lineage = lineage;
    }

    /// Makes the node's next connection failure be recorded with the earlier time `mono_ns`, because the error may have
    /// waited in the socket while no thread was polling. Calls that began much later then get a new connection attempt
    /// instead of that old error.
    pub fn backdate_failure(&mut self, node: usize, mono_ns: u64) {
        self.noted.failed_mono_ns.set(node, Some(mono_ns));
    }

    /// Forgets the node's last login failure, because fresh credentials have arrived. New operations then wait for the
    /// next connection attempt, instead of failing with the old error.
    pub fn forget_login_failure(&mut self, node: usize) {
        self.nodes[node].clear_connect_failure();
    }

    /// Records that the requests queued for this node have just been sent, so that their timeouts count from now. Call
    /// it if sending was delayed. Otherwise the requests could time out before the node receives them.
    pub fn flushed(&mut self, now: Now, node: NodeId) {
        self.nodes[node].on_flushed(now);
    }
}
