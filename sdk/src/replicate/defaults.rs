//! Compares the `Default` states of two programs.
//!
//! A node without a snapshot applies the log to its own `Default`, and a snapshot descends from the earlier
//! program's. The two must be equal.

use bytes::Bytes;

use super::messages::{Encoded, Types};
use super::service::AnyService;

pub(super) const DIFFERS: &str = "the state's `Default` differs from the earlier program's, so replicas \
    would differ; keep that `Default`, or raise `state_version`; if it differs at each start, set \
    `compare_interval_ms` to 0";

/// Checks that this program, whose encoded `Default` is `own`, reads `earlier` as the same state.
pub(super) fn compare(
    service: &dyn AnyService,
    types: Types<'_>,
    own: &Bytes,
    earlier: &Bytes,
) -> Result<(), String> {
    let load = |bytes: &Bytes| {
        service.load(types, &Encoded::Named(bytes.clone())).map_err(|error| error.to_string())
    };

    if own == earlier {
        return Ok(());
    }

    // Equal hash tables have different encodings. The digest ignores the order of a list too, which `PartialEq`
    // sees. That in turn may ignore a field, and says nothing about a state with a NaN, which equals no copy.
    let state = load(own)?;
    let earlier_state = load(earlier)?;
    let is_same = state.digest() == earlier_state.digest()
        && (state.equals(&*earlier_state) || !state.equals(&*load(own)?));
    if is_same { Ok(()) } else { Err(DIFFERS.into()) }
}
