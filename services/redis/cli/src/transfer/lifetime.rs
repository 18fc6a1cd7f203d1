//! The expiry of keys, as dates on this machine's clock. The servers' clocks may differ from it.

use synod_redis_client::reply;

use super::link::{Error, Link, Pipeline, Result};
use super::server::{Server, now_ms};

/// The difference up to which two expiries are equal. It covers the error in the clocks' offsets.
const TOLERANCE_MS: i64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lifetime {
    Missing,
    Unlimited,
    /// The key expires at this date, or up to `error_ms` later.
    Until {
        date_ms: i64,
        error_ms: i64,
    },
}

impl Lifetime {
    pub(super) async fn read(link: &mut Link<'_>, keys: &[&[u8]]) -> Result<Vec<Self>> {
        // A date is exact however long the round trip takes. Redis 6 reports only the time that is left.
        let offset_ms = link.server.clock_offset_ms.filter(|_| link.server.version >= (7, 0));
        match Self::read_with(link, keys, offset_ms).await {
            // The user may have the right to `PTTL` only.
            Err(Error::Denied(_) | Error::Refused(_)) if offset_ms.is_some() => {
                Self::read_with(link, keys, None).await
            }
            lifetimes => lifetimes,
        }
    }

    /// Reads dates if the offset of the server's clock is given, and otherwise the times that are left.
    async fn read_with(
        link: &mut Link<'_>,
        keys: &[&[u8]],
        offset_ms: Option<i64>,
    ) -> Result<Vec<Self>> {
        let command: &[u8] = if offset_ms.is_some() { b"PEXPIRETIME" } else { b"PTTL" };
        let mut pipeline = Pipeline::default();
        keys.iter().for_each(|key| pipeline.push(&[command, key]));

        let sent_ms = now_ms();
        let replies = link.run(&pipeline).await?;
        let (origin_ms, error_ms) =
            offset_ms.map_or((sent_ms, now_ms() - sent_ms), |offset_ms| (-offset_ms, 0));
        let lifetimes = replies.iter().map(|reply| match reply::integer(reply) {
            Some(-1) => Self::Unlimited,
            Some(ms @ 0..) => Self::Until { date_ms: ms.saturating_add(origin_ms), error_ms },
            _ => Self::Missing,
        });
        Ok(lifetimes.collect())
    }

    /// The date on a server's clock, as an argument.
    pub(super) fn date_at(self, server: &Server<'_>) -> Option<String> {
        let Self::Until { date_ms, .. } = self else { return None };
        Some(date_ms.saturating_add(server.clock_offset_ms.unwrap_or(0)).max(1).to_string())
    }

    /// Whether the key is gone, or so close to its end that the other side may have dropped it.
    pub(super) fn is_over(self) -> bool {
        match self {
            Self::Missing => true,
            Self::Unlimited => false,
            Self::Until { date_ms, .. } => date_ms <= now_ms() + TOLERANCE_MS,
        }
    }

    pub(super) fn matches(self, other: Self) -> bool {
        match (self, other) {
            (
                Self::Until { date_ms, error_ms },
                Self::Until { date_ms: other_ms, error_ms: more_ms },
            ) => {
                date_ms.saturating_sub(other_ms).saturating_abs()
                    <= TOLERANCE_MS + error_ms + more_ms
            }
            _ => self == other,
        }
    }
}
