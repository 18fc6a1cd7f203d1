//! Compares the `Default` states of two programs.
//!
//! A node without a snapshot applies the log to its own `Default`. One with a snapshot has the earlier
//! program's, with serde's defaults in the new fields. The two must be equal.

use bytes::Bytes;

use super::encoding::Mismatch;
use super::messages::{Encoded, Types};
use super::service::AnyService;

/// Number of equal encodings after which the order of a state's items counts as fixed.
const ORDER_TRIALS: usize = 32;

pub(super) const DIFFERS: &str = "the state's `Default` differs from the earlier program's, so replicas \
    would differ; keep that `Default`, and give each new field the same value there and in \
    `#[serde(default = ..)]`, or else raise `state_version`, and write `migrate_state`; if it \
    differs at each start, set `compare_interval_ms` to 0";

/// Checks that this program, whose encoded `Default` is `own`, reads `earlier` as the same state.
pub(super) fn compare(
    service: &dyn AnyService,
    types: Types<'_>,
    own: &Bytes,
    earlier: &Bytes,
) -> Result<(), String> {
    match is_same(service, types, own, earlier) {
        Ok(true) => Ok(()),
        Ok(false) => Err(DIFFERS.into()),
        Err(error) => Err(error.to_string()),
    }
}

fn is_same(
    service: &dyn AnyService,
    types: Types<'_>,
    own: &Bytes,
    earlier: &Bytes,
) -> Result<bool, Mismatch> {
    if own == earlier {
        return Ok(true);
    }
    let load = |bytes: &Bytes| service.load(types, &Encoded::Named(bytes.clone()));
    let own_state = load(own)?;
    let earlier_state = load(earlier)?;
    if own_state.digest() != earlier_state.digest() {
        return Ok(false);
    }

    // The digest ignores the order of items. That of a hash table changes from one copy to the next,
    // while that of a list is part of the state.
    let encoded = own_state.save()?;
    if encoded == earlier_state.save()? {
        return Ok(true);
    }
    for _ in 0..ORDER_TRIALS {
        if load(own)?.save()? != encoded {
            return Ok(true);
        }
    }
    Ok(false)
}
