//! The functions of a service's [`Lifecycle`] that need no running node.

use std::path::Path;

use synod_engine::{ClusterId, NodeId};
use synod_error::ErrorMessage;
use synod_http::backup::external::ExternalData;
use synod_http::{Lifecycle, Setup};

/// The associated functions of a [`Lifecycle`], as values.
#[derive(Clone, Copy, Debug)]
pub struct Offline {
    pub(crate) check: fn(&Setup<'_>) -> Result<(), ErrorMessage>,
    pub adopt_identity: fn(&Path, ClusterId, NodeId) -> Result<(), String>,
    pub external_data: fn() -> Option<ExternalData>,
}

impl Offline {
    pub const fn of<L: Lifecycle>() -> Self {
        Self {
            check: |setup| Ok(L::check(setup)?),
            adopt_identity: L::adopt_identity,
            external_data: L::external_data,
        }
    }
}
