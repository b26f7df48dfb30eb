//! The kinds of event. A new variant of `MachineEvent` does not compile until it has a kind here, and a new kind does
//! not compile until `World::event_of` can make such an event.

use std::sync::LazyLock;

use redlock::core::event::MachineEvent;

/// Declares the kinds together with their weights, so that no kind can be missing from the choices.
macro_rules! kinds {
    ($($kind:ident: $weight:literal,)*) => {
        /// A variant of [`MachineEvent`], without its fields.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Kind {
            $($kind,)*
        }

        /// What an input chooses from: each kind as often as its weight says.
        pub static CHOICES: LazyLock<Vec<Kind>> = LazyLock::new(|| [$(vec![Kind::$kind; $weight]),*].concat());
    };
}

// The kinds that a lock needs have more weight, so that most inputs get that far.
kinds! {
    Reply: 10,
    Dialing: 3,
    Up: 3,
    Tick: 3,
    Down: 1,
    FreshCredentials: 1,
    MasterReplaced: 1,
    Doubt: 1,
    Flushed: 1,
    Delayed: 1,
    CommandRejected: 1,
    Invalidated: 1,
    Asked: 1,
    Importer: 1,
    Moved: 1,
    Cancel: 1,
    Expired: 1,
}

impl Kind {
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
            MachineEvent::CommandRejected { .. } => Kind::CommandRejected,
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
