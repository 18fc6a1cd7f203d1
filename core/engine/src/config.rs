//! Configuration errors. An engine's settings are checked for consistency before the engine is
//! created.

/// A setting that contradicts another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(&'static str);

impl ConfigError {
    /// Validates settings. Each fault is a condition that must be false, and a message that begins
    /// with the setting's name.
    ///
    /// # Errors
    /// The first fault whose condition is true.
    pub fn among<const N: usize>(faults: [(bool, &'static str); N]) -> Result<(), Self> {
        match faults.into_iter().find(|(holds, _)| *holds) {
            Some((_, fault)) => Err(Self(fault)),
            None => Ok(()),
        }
    }
}
