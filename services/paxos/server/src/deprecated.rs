//! Former names, kept for programs that were written against earlier releases.

use std::io;

use crate::console::{Answer, Conversation};

impl Conversation {
    /// The former name of [`receive`](Self::receive).
    #[deprecated(note = "renamed to `receive`")]
    pub async fn hear(&mut self) -> io::Result<Option<Answer>> {
        self.receive().await
    }
}
