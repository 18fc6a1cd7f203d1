//! The destination of `put`, `cp` and `mv`.

use std::str::FromStr;

use synod_cli::exit::Result;
use synod_fs_client::{Client, Path};

use crate::About;
use crate::args::parse_path;
use crate::plan::refuse;

/// A path, and whether it was typed with a `/` at its end.
#[derive(Clone, Debug)]
pub(crate) struct Destination {
    pub(crate) path: Path,
    names_directory: bool,
}

impl FromStr for Destination {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        Ok(Self { path: parse_path(text)?, names_directory: text.ends_with('/') })
    }
}

impl Destination {
    /// Refuses to give a file a name that was typed as that of a directory, as `cp` does.
    pub(crate) async fn check_for_file(&self, client: &Client) -> Result<()> {
        if !self.names_directory {
            return Ok(());
        }
        match client.find(&self.path).await.about(&self.path)? {
            Some(found) if found.is_directory() => Ok(()),
            _ => refuse(&self.path, "is no directory; `synod fs mkdir` creates one"),
        }
    }
}
