//! The passes over all keys: the survey, the copy, the comparison, and the search for extra keys.

use std::slice;

use futures_util::future::try_join_all;
use synod_cache_client::reply;
use synod_io::sync::lock;

use super::lifetime::Lifetime;
use super::link::{Error, Link, MAX_REPLY_BYTES, Pipeline, Result, strings};
use super::report::{Finding, shown};
use super::server::{Info, Server};
use super::{Copied, Move, Verdict, batch, survey};

/// The number of pages that are in work at once, each on its own connections. One side then works
/// while the other does, and the target's writes share commits.
const WORKERS: usize = 4;

/// The treatment of the keys that only the target has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extra {
    Report,
    Delete,
}

/// Adds the key to the message of a failure.
fn at_key(error: &Error, database: u64, key: &[u8]) -> Error {
    Error::Failed(format!("{}, at the key {}", error.message(), shown(database, key)))
}

impl<'a> Move<'a> {
    /// Calls `visit` for each page of a server's keys, with links to that server and to `others`.
    async fn scan(
        &self,
        step: &str,
        server: &'a Server<'a>,
        others: &'a [Server<'a>],
        visit: impl AsyncFn(&mut Link<'a>, &mut [Link<'a>], &[&[u8]]) -> Result<()>,
    ) -> Result<()> {
        // The copy, or a live source, may have filled further databases.
        let info = server.fresh_info().await?;
        for database in info.databases().filter(|database| self.covers(*database)) {
            let total = info.figure(&format!("db{database}"), "keys");
            // The next cursor, and the number of keys before it.
            let position = tokio::sync::Mutex::new((Some(b"0".to_vec()), 0));
            let workers = (0..WORKERS).map(|_| async {
                let mut link = Link::new(server, database);
                let mut links =
                    Vec::from_iter(others.iter().map(|other| Link::new(other, database)));
                loop {
                    let mut position = position.lock().await;
                    let Some(cursor) = position.0.take() else { return Ok(()) };
                    let page = link.call(&[b"SCAN", &cursor, b"COUNT", b"2000"]).await?;
                    let [cursor, keys] = Vec::from_iter(reply::elements(&page))[..] else {
                        return Err(Error::Failed(format!(
                            "{server}: the reply to SCAN has no cursor"
                        )));
                    };
                    let keys = Vec::from_iter(strings(keys));
                    let done = position.1;
                    *position = (
                        reply::bulk(cursor).filter(|next| *next != b"0").map(Vec::from),
                        done + keys.len(),
                    );
                    drop(position);

                    lock(&self.report).progress(format_args!(
                        "{step}: {done} of {total} keys in database {database} of {server}"
                    ));
                    if !keys.is_empty() {
                        visit(&mut link, &mut links, &keys).await?;
                    }
                }
            });
            try_join_all(workers).await?;
        }
        Ok(())
    }

    pub(super) fn show_piece(&self, step: &str, database: u64, key: &[u8], bytes: usize) {
        let size = synod_io::size::format(bytes as u64);
        lock(&self.report)
            .progress(format_args!("{step}: {size} of the key {}", shown(database, key)));
    }

    pub(super) async fn measure(&self, step: &str, servers: &'a [Server<'a>]) -> Result<()> {
        for server in servers {
            self.scan(step, server, &[], async |link, _, keys| {
                let measures = survey::measure(link, keys).await?;
                let mut survey = lock(&self.survey);
                keys.iter()
                    .zip(measures)
                    .for_each(|(key, measure)| survey.add(link.database, key, measure));
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    pub(super) async fn copy(&self) -> Result<()> {
        for source in self.sources {
            self.scan(
                "copy",
                source,
                slice::from_ref(self.target),
                async |source, others, keys| self.copy_page(source, &mut others[0], keys).await,
            )
            .await?;
        }
        Ok(())
    }

    async fn copy_page(
        &self,
        source: &mut Link<'_>,
        target: &mut Link<'_>,
        keys: &[&[u8]],
    ) -> Result<()> {
        let database = source.database;
        let count = |copied| {
            if let Copied::Bytes(bytes) = copied {
                let mut report = lock(&self.report);
                report.copied += 1;
                report.copied_bytes += bytes as u64;
            }
        };
        let (batches, mut rest) = lock(&self.survey).divide(database, keys);
        for keys in batches {
            for (key, result) in keys.iter().zip(batch::copy(source, target, &keys).await?) {
                result.map_or_else(|| rest.push(key), count);
            }
        }

        for key in rest {
            // `SCAN` may return a key twice, and two workers must not append to it at once.
            let _turn = self.pieces.lock().await;
            match self.copy_in_pieces(source, target, key).await {
                Ok(copied) => count(copied),
                Err(Error::Refused(why)) => {
                    lock(&self.report).note_key(Finding::Refused, database, key, &why);
                }
                Err(error) => return Err(at_key(&error, database, key)),
            }
        }
        Ok(())
    }

    /// Reads both sides again, so that the result does not depend on what the copy has seen.
    pub(super) async fn compare(&self) -> Result<()> {
        for source in self.sources {
            self.scan(
                "compare",
                source,
                slice::from_ref(self.target),
                async |source, others, keys| self.compare_page(source, &mut others[0], keys).await,
            )
            .await?;
        }

        // A target that was empty, and now has as many keys as are equal, has no others.
        let count = |info: &Info| -> u64 {
            let covered = info.databases().filter(|database| self.covers(*database));
            covered.map(|database| info.figure(&format!("db{database}"), "keys")).sum()
        };
        if count(&self.target.info) == 0
            && count(&self.target.fresh_info().await?) == lock(&self.report).equal
        {
            return Ok(());
        }
        self.find_extra(Extra::Report).await
    }

    async fn compare_page(
        &self,
        source: &mut Link<'_>,
        target: &mut Link<'_>,
        keys: &[&[u8]],
    ) -> Result<()> {
        let database = source.database;
        let note =
            |finding, key, why: &str| lock(&self.report).note_key(finding, database, key, why);
        let count = |key, verdict| match verdict {
            Verdict::Equal => lock(&self.report).equal += 1,
            Verdict::Gone => {}
            Verdict::LeftOut(why) => note(Finding::LeftOut, key, &format!("the key {why}")),
            Verdict::Different(why) => note(Finding::Different, key, why),
        };
        let (batches, mut rest) = lock(&self.survey).divide(database, keys);
        for keys in batches {
            for (&key, verdict) in keys.iter().zip(batch::compare(source, target, &keys).await?) {
                verdict.map_or_else(|| rest.push(key), |verdict| count(key, verdict));
            }
        }

        for key in rest {
            let _turn = self.pieces.lock().await;
            match self.compare_in_pieces(source, target, key).await {
                Ok(verdict) => count(key, verdict),
                Err(Error::Refused(why)) => note(Finding::Different, key, &why),
                Err(error) => return Err(at_key(&error, database, key)),
            }
        }
        Ok(())
    }

    pub(super) async fn find_extra(&self, action: Extra) -> Result<()> {
        let (step, finding) = match action {
            Extra::Report => ("compare", Finding::Extra),
            Extra::Delete => ("copy", Finding::Deleted),
        };
        self.scan(step, self.target, self.sources, async |target, sources, keys| {
            let mut extra = absent(sources, keys).await?;
            // A copy may outlive its original by a moment.
            let mut lifetimes = Lifetime::read(target, &extra).await?.into_iter();
            extra.retain(|_| lifetimes.next().is_some_and(|lifetime| !lifetime.is_over()));

            if action == Extra::Delete {
                let mut pipeline = Pipeline::default();
                extra.iter().for_each(|key| pipeline.push(&[b"UNLINK", key]));
                target.run(&pipeline).await?;
            }
            for key in extra {
                lock(&self.report).note_key(finding, target.database, key, "only in the target");
            }
            Ok(())
        })
        .await
    }
}

/// The keys that the source certainly lacks.
async fn absent<'k>(sources: &mut [Link<'_>], keys: &[&'k [u8]]) -> Result<Vec<&'k [u8]>> {
    let Link { server, database, .. } = sources[0];
    // The source may have fewer databases than the target, and would refuse to select this one.
    if database > 0 && !server.fresh_info().await?.databases().any(|filled| filled == database) {
        return Ok(keys.into());
    }
    // Usually all exist, and one command shows that.
    if !server.is_cluster && keys.iter().map(|key| key.len()).sum::<usize>() <= 1 << 20 {
        let found = sources[0].call(&[&[&b"EXISTS"[..]], keys].concat()).await?;
        if reply::integer(&found) == Some(keys.len() as i64) {
            return Ok(Vec::new());
        }
    }

    let mut pipeline = Pipeline::default();
    keys.iter().for_each(|key| pipeline.push(&[b"EXISTS", key]));
    let mut absent = Vec::new();
    for source in sources {
        let replies = source.exchange(&pipeline, MAX_REPLY_BYTES).await?;
        // In a cluster, only the owner of a key's slot answers. The others redirect.
        for (key, found) in
            keys.iter().zip(replies.iter()).filter(|(_, found)| !found.starts_with(b"-MOVED "))
        {
            source.server.check(found)?;
            absent.extend((reply::integer(found) == Some(0)).then_some(key));
        }
    }
    Ok(absent)
}
