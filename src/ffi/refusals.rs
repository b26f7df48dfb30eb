//! Remembers the values that setters have refused. A program that ignores a setter's result must not get a lock with
//! other settings than it has asked for, so the call that uses the options or the request fails as well.

use super::failure::invalid_argument;
use crate::core::report::Status;
use crate::engine::Error;

/// The settings whose last value was refused, oldest first, with at most one entry for each.
#[derive(Clone, Default)]
pub(super) struct Refusals(Vec<(&'static str, Error)>);

impl Refusals {
    /// Records and returns the result of a setter. A valid value replaces a refused one.
    pub(super) fn record(&mut self, setting: &'static str, result: Result<(), Error>) -> Result<(), Error> {
        self.0.retain(|(refused, _)| *refused != setting);
        if let Err(error) = &result {
            self.0.push((setting, error.clone()));
        }
        result
    }

    /// Fails if a setting is still without the value that the program has given it.
    pub(super) fn check(&self) -> Result<(), Error> {
        let Some((setting, error)) = self.0.first() else { return Ok(()) };
        let reason = error.message.trim_start_matches(Status::Invalid.text()).trim_start_matches(": ");
        Err(invalid_argument(format!("the setter of {setting} has refused its value: {reason}")))
    }
}
