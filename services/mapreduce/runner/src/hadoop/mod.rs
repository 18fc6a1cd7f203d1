//! Compatibility with Hadoop Streaming: its settings, its key options, and shipped files.

pub(crate) mod keys;
pub(crate) mod parts;
mod settings;
pub(crate) mod shipped;

#[cfg(test)]
mod tests;
