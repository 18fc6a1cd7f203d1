//! The tunable store's part in a backup: a scan of each keyspace, with all siblings.
//!
//! A backup holds deadlines and not remaining times, so a restore postpones no expiry.

mod page;

use std::cmp::max_by_key;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use synod_error::{ErrorMessage, bail, message};
use synod_http::backup::external::{ExternalData, Sink, Source, Step, Transfer};
use synod_runtime::Frozen;
use synod_store_client::{Client, Error, Expiry, Keyspace, Operation, TimedAnswer, is_denial};
use synod_store_core::Ring;
use synod_store_core::export::{self, Share};

use crate::survivors::Survivors;
use crate::tables::Tables;
use page::Page;

pub(crate) const EXTERNAL_DATA: ExternalData = ExternalData {
    items: "keys",
    count: |chunk| {
        let Page { rows, .. } = Page::decode(chunk)?;
        let bytes: usize =
            rows.iter().flat_map(|(_, values)| values).map(|(value, _)| value.len()).sum();
        Ok((rows.len() as u64, bytes as u64))
    },
    connect: |nodes, timeout| Box::new(Rows::new(nodes, timeout)),
};

/// Number of concurrent writes. Writes wait for syncs, which many can share.
const PARALLEL: usize = 256;
/// Maximum retries of a write whose outcome is unknown, as after one slow sync.
const REPEATS: usize = 5;

/// Copies the rows in the directory of a stopped node.
pub(crate) fn save_stopped<'a>(
    dir: &'a Path,
    state: &'a Frozen,
    sink: &'a mut dyn Sink,
) -> Step<'a> {
    let ring = state.state::<Ring>().expect("the store's log holds its ring");
    Box::pin(async move {
        report_awaited(&Survivors::read(dir).awaited(), sink)?;
        Ok(save_tables(&dir.join("store"), ring, sink)?)
    })
}

fn report_awaited(survivors: &[u64], sink: &mut dyn Sink) -> Result<(), ErrorMessage> {
    for node in survivors {
        let why = format!(
            "the node has not brought them since `synod recover`; if it never will, delete \
             survivor-{node} in the recovered node's directory"
        );
        sink.missing(&format!("rows of node {node}"), &why)?;
    }
    Ok(())
}

fn save_tables(dir: &Path, ring: &Ring, sink: &mut dyn Sink) -> Result<(), ErrorMessage> {
    // Opening would create an empty database.
    if !dir.exists() {
        bail!("{} does not exist", dir.display());
    }
    let tables = Tables::open(dir).map_err(ErrorMessage::new)?;
    let mut shares = Share::all(&tables).map_err(ErrorMessage::new)?;

    // The log may know of keyspaces that the replica has not learned of.
    for keyspace in ring.keyspaces.iter().filter(|keyspace| !keyspace.is_dropped()) {
        if !shares.iter().any(|share| share.keyspace.name == keyspace.name) {
            sink.missing(&format!("keyspace {}", keyspace.name), "this node has none of its rows")?;
        }
    }

    for share in &mut shares {
        let name = format!("keyspace {}", share.keyspace.name);
        if !share.is_whole {
            sink.missing(&name, "this node has only a part of its rows")?;
        }
        loop {
            match share.next_page(&tables) {
                Ok(Some(rows)) => {
                    let keyspace = share.keyspace.clone();
                    Page { keyspace, default_ttl_ms: share.default_ttl_ms, rows }.save(sink)?;
                }
                Ok(None) => break,
                Err(fault) => {
                    sink.missing(&name, &fault.to_string())?;
                    break;
                }
            }
        }
    }
    Ok(())
}

/// The state of one backup or restore.
struct Rows {
    client: Client,
    /// A separate client for each node.
    nodes: Vec<Client>,
}

impl Transfer for Rows {
    fn save<'a>(&'a self, sink: &'a mut dyn Sink) -> Step<'a> {
        Box::pin(async move {
            let keyspaces = self.keyspaces().await?;

            // Rows that arrive during the scan may be missed, so the nodes are asked before it.
            let answers = join_all(self.nodes.iter().map(Client::awaited_survivors)).await;
            for awaited in answers.into_iter().flatten() {
                report_awaited(&awaited, sink)?;
            }
            for (keyspace, default_ttl) in keyspaces {
                let default_ttl_ms = default_ttl.map(|ttl| ttl.as_millis() as u64);
                self.save_keyspace(Page { keyspace, default_ttl_ms, rows: Vec::new() }, sink)
                    .await?;
            }
            Ok(())
        })
    }

    /// A scan holds nothing in the cluster.
    fn release(&self) -> Step<'_> {
        Box::pin(async { Ok(()) })
    }

    fn is_empty(&self) -> Step<'_, bool> {
        Box::pin(async {
            for (Keyspace { name, .. }, _) in self.keyspaces().await? {
                let mut next = Some(0);
                while let Some(cursor) = next {
                    let answer = self.client.keyspace(&name).scan("", cursor).await;
                    let answer = answer.map_err(|error| format!("keyspace {name}: {error}"))?;
                    if !answer.entries.is_empty() {
                        return Ok(false);
                    }
                    next = answer.cursor;
                }
            }
            Ok(true)
        })
    }

    fn write_back<'a>(&'a self, source: Source<'a>) -> Step<'a> {
        Box::pin(async move { Ok(self.write_pages(source).await?) })
    }
}

impl Rows {
    fn new(nodes: &[String], timeout: Duration) -> Self {
        let client = Client::new(nodes).within(timeout);
        Self { client, nodes: nodes.iter().map(|node| Client::new([node])).collect() }
    }

    /// The keyspaces, each with its default time to live. A node that is cut off may not know the
    /// newest one, so all are asked.
    async fn keyspaces(&self) -> Result<Vec<(Keyspace, Option<Duration>)>, ErrorMessage> {
        let first = self.client.until(|view| view.ring.epoch > 0).await;
        let first = first.map_err(ErrorMessage::new)?;
        let views = join_all(self.nodes.iter().map(Client::status)).await.into_iter().flatten();
        let newest = views.fold(first, |a, b| max_by_key(a, b, |view| view.ring.epoch));
        let ttls = self.client.default_ttls(newest.ring.epoch).await;
        let ttls = ttls.map_err(ErrorMessage::new)?;
        let with_ttl = |keyspace: &Keyspace| (keyspace.clone(), ttls.get(&keyspace.name).copied());
        Ok(newest.ring.keyspaces.iter().map(with_ttl).collect())
    }

    /// Saves at least one page, so that an empty or unreadable keyspace is restored too.
    async fn save_keyspace(&self, mut page: Page, sink: &mut dyn Sink) -> Result<(), ErrorMessage> {
        let client = self.client.keyspace(&page.keyspace.name);
        let name = format!("keyspace {}", page.keyspace.name);
        let mut next = Some(0);
        while let Some(cursor) = next.take() {
            page.rows.clear();
            match client.perform_timed(Operation::Scan { prefix: Bytes::new(), cursor }).await {
                Ok(timed) => {
                    next = timed.answer.cursor;
                    page.rows = rows(&timed);
                }
                Err(Error::Unavailable(why)) => sink.missing(&name, &why)?,
                // The keyspace was dropped during the scan.
                Err(ref error @ Error::Invalid(ref why)) if !is_denial(error) => {
                    sink.missing(&name, why)?;
                }
                Err(error) => bail!("{name}: {error}"),
            }
            page.save(sink)?;
        }
        Ok(())
    }

    /// Rows are independent of each other, so those of a partly saved keyspace are written too.
    async fn write_pages(&self, source: Source<'_>) -> Result<(), ErrorMessage> {
        let Source { chunks, refused, .. } = source;
        let check = |what: &str, done| match done {
            Err(ref error @ Error::Invalid(ref why)) if !is_denial(error) => {
                refused(what, why);
                Ok(())
            }
            done => done.map_err(|error| message!("{what:?}: {error}")),
        };
        let mut created = None;
        let mut client = self.client.clone();
        for chunk in chunks {
            let Page { keyspace, default_ttl_ms, rows } = Page::decode(&chunk)?;
            if created.as_ref() != Some(&keyspace) {
                let done = match default_ttl_ms.map(Duration::from_millis) {
                    Some(ttl) => self.client.create_expiring(&keyspace, ttl).await,
                    None => self.client.create(&keyspace).await,
                };
                check(&keyspace.name, done)?;

                // A value without a deadline must not get the default of its keyspace.
                client = self.client.keyspace(&keyspace.name).expiring(Expiry::Never);
            }
            let name = &created.insert(keyspace).name;
            let write = async |(key, values): (Bytes, Vec<_>)| {
                let (mut done, mut repeats) =
                    (put(&client, key.clone(), &values).await, 0..REPEATS);
                while matches!(done, Err(Error::Unknown(_))) && repeats.next().is_some() {
                    done = put(&client, key.clone(), &values).await;
                }
                check(&format!("{name}/{}", String::from_utf8_lossy(&key)), done)
            };
            stream::iter(rows).map(Ok).try_for_each_concurrent(PARALLEL, |row| write(row)).await?;
        }
        Ok(())
    }
}

/// The rows of a scan, as a page holds them.
fn rows(timed: &TimedAnswer) -> export::Rows {
    let rows = timed.entries().map(|(entry, deadlines)| {
        let deadlines_ms = deadlines.iter().map(|deadline| deadline.map(|at| at.unix_ms));
        (entry.key.clone(), entry.values.iter().cloned().zip(deadlines_ms).collect())
    });
    rows.collect()
}

/// Writes a row. A value that has expired since the backup is written too, because it must replace
/// any earlier value that the cluster holds. No read shows it.
async fn put(client: &Client, key: Bytes, values: &[(Bytes, Option<u64>)]) -> Result<(), Error> {
    let until = |deadline_ms: Option<u64>| match deadline_ms {
        Some(unix_ms) => client.expiring(Expiry::AtUnixMs(unix_ms)),
        None => client.clone(),
    };
    if let [(value, deadline_ms)] = values {
        return until(*deadline_ms).put(key, value.clone()).await.map(drop);
    }
    // Writes that replace the same read become siblings.
    let read = client.get(key).await?;
    for (value, deadline_ms) in values {
        until(*deadline_ms).replace(&read, value.clone()).await?;
    }
    Ok(())
}
