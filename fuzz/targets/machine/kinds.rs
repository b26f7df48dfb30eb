//! The kinds of event. A new variant of `MachineEvent` does not compile until it has a kind here, and a new kind does
//! not compile until `World::event_of` can make such an event.

use redlock::core::event::MachineEvent;

/// A variant of [`MachineEvent`], without its fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    Dialing,
    Up,
    Down,
    FreshCredentials,
    MasterReplaced,
    Doubt,
    Flushed,
    Delayed,
    Reply,
    Rephrase,
    Invalidated,
    Asked,
    Importer,
    Moved,
    Tick,
    Cancel,
    Expired,
}

impl Kind {
    /// What an input chooses from. The kinds that a lock needs are repeated, so that most inputs get that far.
    #[rustfmt::skip]
    pub const CHOICES: [Kind; 32] = {
        use Kind::*;
        [
            Reply, Reply, Reply, Reply, Reply, Reply, Reply, Reply, Reply, Reply, Dialing, Dialing, Dialing, Up, Up, Up,
            Tick, Tick, Tick, Down, FreshCredentials, MasterReplaced, Doubt, Flushed, Delayed, Rephrase, Invalidated,
            Asked, Importer, Moved, Cancel, Expired,
        ]
    };

    pub fn of(event: &MachineEvent) -> Kind {
        match event {
            MachineEvent::Dialing { .. } => Kind::Dialing,
            MachineEvent::Up { .. } => Kind::Up,
            MachineEvent::Down { .. } => Kind::Down,
            MachineEvent::FreshCredentials { .. } => Kind::FreshCredentials,
            MachineEvent::MasterReplaced { .. } => Kind::MasterReplaced,
            MachineEvent::Doubt { .. } => Kind::Doubt,
            MachineEvent::Flushed { .. } => Kind::Flushed,
            MachineEvent::Delayed { .. } => Kind::Delayed,
            MachineEvent::Reply { .. } => Kind::Reply,
            MachineEvent::Rephrase { .. } => Kind::Rephrase,
            MachineEvent::Invalidated { .. } => Kind::Invalidated,
            MachineEvent::Asked { .. } => Kind::Asked,
            MachineEvent::Importer { .. } => Kind::Importer,
            MachineEvent::Moved { .. } => Kind::Moved,
            MachineEvent::Tick => Kind::Tick,
            MachineEvent::Cancel { .. } => Kind::Cancel,
            MachineEvent::Expired { .. } => Kind::Expired,
        }
    }
}
