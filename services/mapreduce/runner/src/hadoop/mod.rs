//! Compatibility with Hadoop Streaming.
//!
//! A [`Configuration`] gives a job of programs Hadoop's defaults, line format and settings.
//! [`Spec::ship`](crate::Spec::ship) adds the files of `-files` and `-archives`.
//!
//! | module | contents |
//! |---|---|
//! | `configuration`, `settings`, `names`, `streaming` | the settings, and which of them are refused |
//! | `splits`, `records` | the division of the input into map tasks, and into records |
//! | `keys`, `aggregate`, `fields` | Hadoop's library classes |
//! | `command`, `environment`, `counters` | how programs are started, and what they report |
//! | `shipped`, `stage`, `parts` | the files in the working folder, and in the output folder |

pub(crate) mod aggregate;
pub(crate) mod command;
mod configuration;
pub(crate) mod counters;
pub(crate) mod environment;
pub(crate) mod fields;
pub(crate) mod keys;
mod names;
pub(crate) mod parts;
pub(crate) mod records;
mod settings;
pub(crate) mod shipped;
pub(crate) mod splits;
mod stage;
pub(crate) mod streaming;

pub use configuration::Configuration;
pub use counters::NEGATIVE;
pub use streaming::Invocation;

#[cfg(test)]
mod tests;
