//! Former names of public items, kept for programs that use them.

#![allow(missing_docs, reason = "each note names the documented item")]

use crate::exit::{Failure, Result};
use crate::{interrupt, output, program};
use std::borrow::Cow;
use std::path::Path;

#[deprecated(note = "renamed to `outln`")]
#[macro_export]
macro_rules! say {
    ($($arguments:tt)*) => { $crate::outln!($($arguments)*) };
}

#[deprecated(note = "renamed to `print_json`")]
pub fn tell(value: &serde_json::Value) {
    output::print_json(value);
}

#[deprecated(note = "renamed to `make_nonblocking`")]
pub fn never_wait() -> Result<()> {
    output::make_nonblocking()
}

#[deprecated(note = "renamed to `escape_for_terminal`")]
pub fn shown(bytes: &[u8]) -> Cow<'_, [u8]> {
    output::escape_for_terminal(bytes)
}

#[deprecated(note = "renamed to `stop_signal`")]
pub fn asked_to_stop() -> Result<impl Future<Output = Result<&'static str>>> {
    interrupt::stop_signal()
}

#[deprecated(note = "renamed to `is_stop_requested`")]
pub fn is_asked() -> bool {
    interrupt::is_stop_requested()
}

#[deprecated(note = "renamed to `stop_receiver`")]
pub fn wish() -> tokio::sync::watch::Receiver<bool> {
    interrupt::stop_receiver()
}

#[deprecated(note = "renamed to `shell_quote`")]
pub fn word(path: &Path) -> String {
    program::shell_quote(path)
}

impl interrupt::Stop {
    #[deprecated(note = "renamed to `requested`")]
    pub async fn asked(&mut self) {
        self.requested().await;
    }
}
impl Failure {
    #[deprecated(note = "renamed to `report_usage`")]
    pub fn tell_usage(rendered: &str) {
        Self::report_usage(rendered);
    }
}
