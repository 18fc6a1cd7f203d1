//! Former names of public items, kept for programs that use them.

#![allow(missing_docs, reason = "each note names the documented item")]

use std::path::{Path, PathBuf};

#[deprecated(note = "renamed to `Filter`")]
pub type Wish = crate::Filter;

#[deprecated(note = "renamed to `torture_log`")]
pub fn diary(dir: &Path) -> PathBuf {
    crate::torture_log(dir)
}

impl crate::Columns {
    #[deprecated(note = "renamed to `add_node`")]
    pub fn seat(&mut self, node: &str) {
        self.add_node(node);
    }
}
pub mod span {
    use std::time::Duration;
    #[deprecated(note = "moved to `synod_io::duration::parse_nonzero`")]
    pub fn parse(text: &str) -> Result<Duration, String> {
        synod_io::duration::parse_nonzero(text)
    }
    #[deprecated(note = "moved to `synod_io::duration::format`")]
    pub fn show(time: Duration) -> String {
        synod_io::duration::format(time)
    }
}
