//! The program's knowledge of the systems beyond their [`Spec`](crate::Spec)s.

use serde_json::Value;
use synod_error::{ErrorMessage, message};

/// Other names of the systems, and facts for the start page. The program supplies these, because
/// the catalogue names services, which this crate must not know.
#[derive(Clone, Copy, Debug)]
pub struct Catalogue {
    /// Returns the one of the lab's system names that a typed name means.
    pub resolve: fn(typed: &str, names: &[&'static str]) -> Result<&'static str, ErrorMessage>,
    /// The field `classic` of a system in the answer to `systems`.
    pub describe: fn(name: &str) -> Value,
}

/// Knows only the exact names.
impl Default for Catalogue {
    fn default() -> Self {
        let resolve = |typed: &str, names: &[&'static str]| {
            let name = names.iter().copied().find(|name| *name == typed);
            name.ok_or_else(|| {
                message!("there is no system {typed:?}; there are {}", names.join(", "))
            })
        };
        Self { resolve, describe: |_| Value::Null }
    }
}
