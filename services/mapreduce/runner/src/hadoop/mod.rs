//! Compatibility with Hadoop Streaming: its settings, its key options, and shipped files.

pub(crate) mod keys;
mod settings;
pub(crate) mod shipped;

#[cfg(test)]
mod tests;
