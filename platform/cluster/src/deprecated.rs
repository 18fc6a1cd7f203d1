//! Former names of public items, kept for programs that use them.

#![allow(missing_docs, reason = "each note names the documented item")]

use crate::{Result, config, discovery, distance, lock};
use std::path::Path;
use std::time::Duration;

pub(crate) mod services;
mod wish;

#[allow(deprecated)]
pub use wish::Wish;

#[deprecated(note = "renamed to `LimitSettings`")]
pub type LimitKnobs = config::LimitSettings;

#[deprecated(note = "renamed to `TlsSettings`")]
pub type TlsKnobs = config::TlsSettings;

#[deprecated(note = "renamed to `DiscoveryFile`")]
pub type Sign = discovery::DiscoveryFile;

#[deprecated(note = "renamed to `DirLock`")]
pub type Hold = lock::DirLock;

#[deprecated(note = "renamed to `acquire`")]
pub fn hold(dir: &Path, restarts: bool) -> Result<lock::DirLock> {
    lock::acquire(dir, restarts)
}

impl discovery::DiscoveryFile {
    #[deprecated(note = "renamed to `create`")]
    pub fn put_up(cluster: &Path) -> Self {
        Self::create(cluster)
    }
}
impl config::Node {
    #[deprecated(note = "renamed to `log_settings`")]
    pub fn knobs(&self) -> synod_engines::settings::LogSettings {
        self.log_settings()
    }
}
impl distance::Distance {
    #[deprecated(note = "renamed to `observe`")]
    pub fn hear(&self, peer: synod_engine::NodeId, round_trip: Duration) {
        self.observe(peer, round_trip);
    }
}
