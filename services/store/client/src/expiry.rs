//! The client's calls for values that expire.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use synod_store_core::documents::{ExpiringKeyspace, Status};

use crate::{Client, Deadline, Entry, Error, Expiry, Keyspace, Operation};

/// Parses a time to live as users write it: `90s`, `1h30m`, a number of seconds, or `never`.
///
/// # Errors
/// A message for the user.
pub fn parse_ttl(text: &str) -> Result<Expiry, String> {
    if text.eq_ignore_ascii_case("never") {
        return Ok(Expiry::Never);
    }
    let unit = if text.bytes().all(|byte| byte.is_ascii_digit()) { "s" } else { "" };
    let ttl = synod_io::duration::parse(&format!("{text}{unit}"))?;
    // Zero means "never" to some stores and "at once" to others, so it is refused.
    if ttl.is_zero() {
        return Err("a time to live is greater than zero; `never` keeps a value for ever".into());
    }
    match Expiry::After(ttl).check() {
        Ok(()) => Ok(Expiry::After(ttl)),
        Err(Error::Invalid(why) | Error::Unavailable(why) | Error::Unknown(why)) => Err(why),
    }
}

impl Client {
    /// Clones the client with another expiry for the values that it writes.
    #[must_use]
    pub fn expiring(&self, expiry: Expiry) -> Self {
        Self { expiry, ..self.clone() }
    }

    /// Like [`get`](Self::get), with the deadline of each value; `None` if it never expires.
    pub async fn get_timed(
        &self,
        key: impl Into<Bytes>,
    ) -> Result<(Entry, Vec<Option<Deadline>>), Error> {
        let mut timed = self.perform_timed(Operation::Get(key.into())).await?;
        let entry = timed.answer.entries.pop().zip(timed.deadlines.pop());
        entry.ok_or_else(|| Error::Unavailable("the answer is empty".into()))
    }

    /// Like [`create`](Self::create). Values of this keyspace expire after `ttl`, unless their
    /// writes choose another [`Expiry`].
    pub async fn create_expiring(&self, keyspace: &Keyspace, ttl: Duration) -> Result<(), Error> {
        Expiry::After(ttl).check()?;
        let Keyspace { name, n, conflicts } = keyspace.clone();
        let body = json!(ExpiringKeyspace { name, n, conflicts, ttl_ms: ttl.as_millis() as u64 });
        self.post_keyspace("/store/keyspaces/expiring", &body, &keyspace.name).await
    }

    /// The default time to live of each keyspace that has one, according to the first node that
    /// knows the ring of `epoch` or a later one.
    pub async fn default_ttls(&self, epoch: u64) -> Result<BTreeMap<String, Duration>, Error> {
        let status = self.try_nodes(true, |node| async move {
            let status: Status = node.json("/store/status", None).await?;
            if status.ring.epoch < epoch {
                return Err(Error::Unavailable(format!("no node has the ring of epoch {epoch}")));
            }
            Ok(status)
        });
        let ttls = status.await?.default_ttl_ms.into_iter();
        Ok(ttls.map(|(name, ttl_ms)| (name, Duration::from_millis(ttl_ms))).collect())
    }
}
