//! Former names of public items, kept for programs that use them.

#![allow(missing_docs, reason = "each note names the documented item")]

#[deprecated(note = "renamed to `Network`")]
pub type Place = crate::files::Network;

impl crate::chat::Chat {
    #[deprecated(note = "renamed to `send_line`")]
    pub fn say(&mut self, text: impl Into<String>) {
        self.send_line(text);
    }
}
