//! The passes over all keys: the survey, the copy, and the comparison.

use std::slice;

use futures_util::future::join_all;
use synod_cli::moving::Progress;
use synod_io::sync::lock;

use super::batch::Limits;
use super::link::{Error, Link, Result, strings};
use super::report::{Finding, shown};
use super::server::Server;
use super::{Copied, KeyMatch, Move, batch, survey};

/// The number of pages that are in work at once, each on its own connections. One side then works
/// while the other does, and the target's writes share commits.
const WORKERS: usize = 4;

/// Adds the key to the message of a failure.
fn at_key(error: &Error, database: u64, key: &[u8]) -> Error {
    Error::Failed(format!("{}, at the key {}", error.message(), shown(database, key)))
}

impl<'a> Move<'a> {
    /// Calls `visit` for each page of a server's keys, with links to that server and to `others`.
    pub(super) async fn scan(
        &self,
        step: &'static str,
        server: &'a Server<'a>,
        others: &'a [Server<'a>],
        visit: impl AsyncFn(&mut Link<'a>, &mut [Link<'a>], &[&[u8]]) -> Result<()>,
    ) -> Result<()> {
        // The copy, or a live source, may have filled further databases.
        let filled = server.find_databases(&server.fresh_info().await?).await?;
        let progress = std::sync::Mutex::new(Progress::new(step, "keys"));
        for database in filled.into_iter().filter(|database| self.covers(*database)) {
            let next_cursor = tokio::sync::Mutex::new(Some(b"0".to_vec()));
            let workers = (0..WORKERS).map(|_| async {
                let mut link = Link::new(server, database);
                let mut links =
                    Vec::from_iter(others.iter().map(|other| Link::new(other, database)));
                loop {
                    let mut position = next_cursor.lock().await;
                    let Some(cursor) = position.take() else { return Ok(()) };
                    let (next, page) = link.scan(&cursor).await?;
                    *position = next;
                    drop(position);

                    let keys = Vec::from_iter(strings(&page));
                    if !keys.is_empty()
                        && let Err(error) = visit(&mut link, &mut links, &keys).await
                    {
                        *next_cursor.lock().await = None;
                        return Err(error);
                    }
                    lock(&progress).advance(keys.len());
                }
            });
            // After a failure the other workers finish their pages, so that none leaves half a key.
            join_all(workers).await.into_iter().collect::<Result<()>>()?;
        }
        Ok(())
    }

    pub(super) async fn measure(
        &self,
        step: &'static str,
        servers: &'a [Server<'a>],
    ) -> Result<()> {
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
            for (key, result) in
                keys.iter().zip(batch::copy(source, target, &keys, Limits::USUAL).await?)
            {
                result.map_or_else(|| rest.push(key), count);
            }
        }

        for key in rest {
            // `SCAN` may return a key twice, and two workers must not append to it at once.
            let _turn = self.pieces.lock().await;
            let mut copied = self.copy_in_pieces(source, target, key).await;
            if let Err(Error::Denied(why)) = copied {
                let whole = batch::copy(source, target, &[key], Limits::WHOLE_KEY).await?;
                copied = whole.into_iter().flatten().next().ok_or(Error::Refused(why));
            }
            match copied {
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
        self.conclude_extra().await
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
            KeyMatch::Equal => lock(&self.report).equal += 1,
            KeyMatch::Gone => {}
            KeyMatch::LeftOut(why) => note(Finding::LeftOut, key, &format!("the key {why}")),
            KeyMatch::Different(why) => note(Finding::Different, key, why),
        };
        let (batches, mut rest) = lock(&self.survey).divide(database, keys);
        for keys in batches {
            for (&key, verdict) in
                keys.iter().zip(batch::compare(source, target, &keys, Limits::USUAL).await?)
            {
                match verdict {
                    // Only the comparison in pieces allows for fields that have expired.
                    Some(KeyMatch::Different(_)) if self.may_lose_fields(source.server) => {
                        rest.push(key);
                    }
                    Some(verdict) => count(key, verdict),
                    None => rest.push(key),
                }
            }
        }

        for key in rest {
            let _turn = self.pieces.lock().await;
            let mut verdict = self.compare_in_pieces(source, target, key).await;
            if let Err(Error::Denied(why)) = verdict {
                let whole = batch::compare(source, target, &[key], Limits::WHOLE_KEY).await?;
                verdict = whole.into_iter().flatten().next().ok_or(Error::Refused(why));
            }
            match verdict {
                Ok(verdict) => count(key, verdict),
                Err(Error::Refused(why)) => note(Finding::Different, key, &why),
                Err(error) => return Err(at_key(&error, database, key)),
            }
        }
        Ok(())
    }
}
