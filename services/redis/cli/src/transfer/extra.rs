//! Extra keys: those of the target that the copy does not overwrite.

use std::sync::atomic::{AtomicU64, Ordering};

use synod_cli::output::counted;
use synod_io::sync::lock;
use synod_redis_client::reply;

use super::lifetime::Lifetime;
use super::link::{Link, MAX_REPLY_BYTES, Pipeline, Result};
use super::report::Finding;
use super::server::Server;
use super::{Move, survey};

/// The treatment of extra keys.
#[derive(Clone, Copy)]
pub(super) enum Extra {
    Count,
    Report,
    Delete,
}

/// Whether the numbers of keys show that the target has no key besides the `equal` ones.
fn counts_exclude_extra(equal: u64, source_keys: u64, target_keys: u64) -> bool {
    // `SCAN` may return a key twice, so `equal` alone may be too high.
    equal == source_keys && source_keys == target_keys
}

impl Move<'_> {
    /// The extra ones among keys of the target.
    async fn extra_among<'k>(
        &self,
        sources: &mut [Link<'_>],
        keys: &[&'k [u8]],
    ) -> Result<Vec<&'k [u8]>> {
        // The source has a key that is left out, but the target's value is from an earlier run.
        let (mut extra, others): (Vec<&[u8]>, Vec<&[u8]>) = {
            let survey = lock(&self.survey);
            let database = sources[0].database;
            keys.iter()
                .partition(|key| survey.gap_of(database, key).is_some_and(|gap| self.accepts(gap)))
        };
        extra.extend(absent(sources, &others).await?);
        Ok(extra)
    }

    pub(super) async fn find_extra(&self, step: &'static str, action: Extra) -> Result<()> {
        self.scan(step, self.target, self.sources, async |target, sources, keys| {
            let mut extra = self.extra_among(sources, keys).await?;
            // A copy may outlive its original by a moment.
            let mut lifetimes = Lifetime::read(target, &extra).await?.into_iter();
            extra.retain(|_| lifetimes.next().is_some_and(|lifetime| !lifetime.is_over()));

            let finding = match action {
                Extra::Count => {
                    *lock(&self.report).would_delete.entry(target.database).or_default() +=
                        extra.len() as u64;
                    return Ok(());
                }
                Extra::Report => Finding::Extra,
                Extra::Delete => {
                    let mut pipeline = Pipeline::default();
                    extra.iter().for_each(|key| pipeline.push(&[b"UNLINK", key]));
                    target.run(&pipeline).await?;
                    Finding::Deleted
                }
            };
            for key in extra {
                lock(&self.report).note_key(finding, target.database, key, "only in the target");
            }
            Ok(())
        })
        .await
    }

    /// The last pass of a comparison.
    pub(super) async fn conclude_extra(&self) -> Result<()> {
        // The usual move, into an empty target, is spared this pass.
        let source_keys = self.count_keys(self.sources).await?;
        let target_keys = self.count_keys(std::slice::from_ref(self.target)).await?;
        let (is_settled, deleted) = {
            let report = lock(&self.report);
            let is_settled = report.count(Finding::Different) + report.count(Finding::LeftOut) == 0
                && counts_exclude_extra(report.equal, source_keys, target_keys);
            (is_settled, report.count(Finding::Deleted))
        };
        if is_settled && !self.target.filled.iter().any(|database| self.covers(*database)) {
            return Ok(());
        }

        // A key that expired in the source after the first deletions still has its rehearsed value.
        if self.options.delete_extra {
            self.find_extra("compare", Extra::Delete).await?;
            let report = lock(&self.report);
            match report.count(Finding::Deleted) - deleted {
                0 => return Ok(()),
                more => report.line(format_args!(
                    "compare: deleted {} that the source no longer has",
                    counted(more, "key")
                )),
            }
        }
        self.find_extra("compare", Extra::Report).await
    }

    /// The number of keys that `INFO` lists in the databases that move.
    async fn count_keys(&self, servers: &[Server<'_>]) -> Result<u64> {
        let mut count = 0;
        for server in servers {
            let info = server.fresh_info().await?;
            let covered = info.databases().filter(|database| self.covers(*database));
            count +=
                covered.map(|database| info.figure(&format!("db{database}"), "keys")).sum::<u64>();
        }
        Ok(count)
    }

    /// The memory of the target's keys that the copy overwrites or deletes.
    pub(super) async fn freed_bytes(&self) -> Result<u64> {
        let freed = AtomicU64::new(0);
        self.scan("check", self.target, self.sources, async |target, sources, keys| {
            let mut keys = keys.to_vec();
            if !self.options.delete_extra {
                let mut staying = self.extra_among(sources, &keys).await?;
                staying.sort_unstable();
                keys.retain(|key| staying.binary_search(key).is_err());
            }
            let sizes =
                survey::measure(target, &keys).await?.into_iter().filter_map(|(bytes, _)| bytes);
            freed.fetch_add(sizes.sum::<usize>() as u64, Ordering::Relaxed);
            Ok(())
        })
        .await?;
        Ok(freed.into_inner())
    }
}

/// The keys that the source certainly lacks.
async fn absent<'k>(sources: &mut [Link<'_>], keys: &[&'k [u8]]) -> Result<Vec<&'k [u8]>> {
    let Link { server, database, .. } = sources[0];
    // The source may have fewer databases than the target, and would refuse to select this one.
    if !sources.iter().any(|source| source.server.filled.contains(&database))
        && !Link::new(server, 0).select(database).await?
    {
        return Ok(keys.into());
    }
    // Usually all exist, and one command shows that.
    if !server.is_cluster && keys.iter().map(|key| key.len()).sum::<usize>() <= 1 << 20 {
        let request = Pipeline::of(&[&[&b"EXISTS"[..]], keys].concat());
        let found = sources[0].exchange(&request, MAX_REPLY_BYTES).await?;
        if reply::integer(found.get(0)) == Some(keys.len() as i64) {
            return Ok(Vec::new());
        }
    }

    // The user may lack the right to `EXISTS`. `PTTL` returns -2 for a missing key.
    let mut pipeline = Pipeline::default();
    keys.iter().for_each(|key| pipeline.push(&[b"PTTL", key]));
    let mut absent = Vec::new();
    for source in sources {
        let replies = source.exchange(&pipeline, MAX_REPLY_BYTES).await?;
        // In a cluster, only the owner of a key's slot answers. The others redirect.
        for (key, found) in
            keys.iter().zip(replies.iter()).filter(|(_, found)| !found.starts_with(b"-MOVED "))
        {
            source.server.check(found)?;
            absent.extend((reply::integer(found) == Some(-2)).then_some(key));
        }
    }
    Ok(absent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_was_scanned_twice_does_not_hide_an_extra_one() {
        assert!(counts_exclude_extra(2, 2, 2));
        assert!(!counts_exclude_extra(3, 2, 3));
    }
}
