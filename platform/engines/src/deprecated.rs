//! Former names of public items, kept for programs that use them.

#![allow(missing_docs, reason = "each note names the documented item")]

#[deprecated(note = "renamed to `LogSettings`")]
pub type LogKnobs = crate::settings::LogSettings;

#[deprecated(note = "renamed to `apply_settings`")]
#[macro_export]
macro_rules! turn {
    ($($arguments:tt)*) => { $crate::apply_settings!($($arguments)*) };
}

#[allow(deprecated)]
pub use turn;
