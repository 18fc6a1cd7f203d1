//! The tunable store's part in a backup: a scan of each keyspace, with all siblings.

use std::cmp::max_by_key;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use synod_http::backup::external::{ExternalData, Sink, Source, Step, Transfer};
use synod_runtime::Frozen;
use synod_store_client::{Client, Error, Keyspace};
use synod_store_core::Ring;
use synod_store_core::export::Share;
use synod_tls::DENIED;

use crate::survivors::Survivors;
use crate::tables::Tables;

/// The functions that back up and restore rows.
pub(crate) const EXTERNAL_DATA: ExternalData = ExternalData {
    items: "keys",
    count: |chunk| {
        let Page { rows, .. } = Page::decode(chunk)?;
        let bytes: usize = rows.iter().flat_map(|(_, values)| values).map(Bytes::len).sum();
        Ok((rows.len() as u64, bytes as u64))
    },
    connect: |nodes, timeout| Box::new(Rows::new(nodes, timeout)),
};

/// Number of concurrent writes. Writes wait for syncs, which many can share.
const PARALLEL: usize = 256;
/// Maximum retries of a write whose outcome is unknown, as after one slow sync.
const REPEATS: usize = 5;
/// Average size of the runs of rows that a folder of backups stores again if one row has changed.
const PART_BYTES: u64 = 4 << 10;

/// One chunk of a backup: some keys of one keyspace, each with its values. The fields are part of the
/// backup format.
#[derive(Serialize, Deserialize)]
struct Page {
    keyspace: Keyspace,
    rows: Vec<(Bytes, Vec<Bytes>)>,
}

impl Page {
    fn decode(chunk: &[u8]) -> Result<Self, String> {
        synod_codec::decode(chunk).map_err(|error| error.to_string())
    }

    fn save(&self, sink: &mut dyn Sink) -> Result<(), String> {
        let mut chunk = Vec::new();
        synod_codec::encode(self, &mut chunk);

        // The rows are the end of the chunk. Each decides alone whether a part begins with it, so
        // an added or deleted row leaves the other parts unchanged.
        let mut cuts = Vec::new();
        let mut offset = chunk.len();
        let mut encoded = Vec::new();
        for row in self.rows.iter().rev() {
            encoded.clear();
            synod_codec::encode(row, &mut encoded);
            offset -= encoded.len();
            if synod_codec::hash(&row.0) % PART_BYTES < encoded.len() as u64 {
                cuts.push(offset);
            }
        }
        cuts.reverse();
        sink.chunk_in_parts(&chunk, &cuts)
    }
}

/// Copies the rows in the directory of a stopped node.
pub(crate) fn save_stopped<'a>(
    dir: &'a Path,
    state: &'a Frozen,
    sink: &'a mut dyn Sink,
) -> Step<'a> {
    let ring = state.state::<Ring>().expect("the store's log holds its ring");
    Box::pin(async move {
        report_awaited(&Survivors::read(dir).awaited(), sink)?;
        save_tables(&dir.join("store"), ring, sink)
    })
}

fn report_awaited(survivors: &[u64], sink: &mut dyn Sink) -> Result<(), String> {
    survivors.iter().try_for_each(|node| {
        let why = format!(
            "the node has not brought them since `synod recover`; if it never will, delete \
             survivor-{node} in the recovered node's directory"
        );
        sink.missing(&format!("rows of node {node}"), &why)
    })
}

fn save_tables(dir: &Path, ring: &Ring, sink: &mut dyn Sink) -> Result<(), String> {
    // Opening would create an empty database.
    if !dir.exists() {
        return Err(format!("{} does not exist", dir.display()));
    }
    let tables = Tables::open(dir).map_err(|fault| fault.to_string())?;
    let mut shares = Share::all(&tables).map_err(|fault| fault.to_string())?;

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
                Ok(Some(rows)) => Page { keyspace: share.keyspace.clone(), rows }.save(sink)?,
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
            for keyspace in keyspaces {
                self.save_keyspace(keyspace, sink).await?;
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
            for Keyspace { name, .. } in self.keyspaces().await? {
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
        Box::pin(write_back(&self.client, source))
    }
}

impl Rows {
    fn new(nodes: &[String], timeout: Duration) -> Self {
        let client = Client::new(nodes).within(timeout);
        Self { client, nodes: nodes.iter().map(|node| Client::new([node])).collect() }
    }

    /// A node that is cut off may not know the newest keyspace, so all are asked.
    async fn keyspaces(&self) -> Result<Vec<Keyspace>, String> {
        let first = self.client.until(|view| view.ring.epoch > 0).await;
        let first = first.map_err(|error| error.to_string())?;
        let views = join_all(self.nodes.iter().map(Client::status)).await.into_iter().flatten();
        let newest = views.fold(first, |a, b| max_by_key(a, b, |view| view.ring.epoch));
        Ok(newest.ring.keyspaces.clone())
    }

    /// Saves at least one page, so that an empty or unreadable keyspace is restored too.
    async fn save_keyspace(&self, keyspace: Keyspace, sink: &mut dyn Sink) -> Result<(), String> {
        let (client, name) =
            (self.client.keyspace(&keyspace.name), format!("keyspace {}", keyspace.name));
        let (mut page, mut next) = (Page { keyspace, rows: Vec::new() }, Some(0));
        while let Some(cursor) = next.take() {
            page.rows.clear();
            match client.scan("", cursor).await {
                Ok(answer) => {
                    next = answer.cursor;
                    page.rows
                        .extend(answer.entries.into_iter().map(|entry| (entry.key, entry.values)));
                }
                Err(Error::Unavailable(why)) => sink.missing(&name, &why)?,
                // The keyspace was dropped during the scan.
                Err(Error::Invalid(why)) if !why.contains(DENIED) => sink.missing(&name, &why)?,
                Err(error) => return Err(format!("{name}: {error}")),
            }
            page.save(sink)?;
        }
        Ok(())
    }
}

/// Rows are independent of each other, so those of a partly saved keyspace are written too.
async fn write_back(client: &Client, source: Source<'_>) -> Result<(), String> {
    let Source { chunks, refused, .. } = source;
    let check = |what: &str, done| match done {
        Err(Error::Invalid(why)) if !why.contains(DENIED) => {
            refused(what, &why);
            Ok(())
        }
        done => done.map_err(|error| format!("{what:?}: {error}")),
    };
    let mut created = None;
    for chunk in chunks {
        let Page { keyspace, rows } = Page::decode(&chunk)?;
        if created.as_ref() != Some(&keyspace) {
            check(&keyspace.name, client.create(&keyspace).await)?;
        }
        let name = &created.insert(keyspace).name;
        let client = client.keyspace(name);
        let write = async |(key, values): (Bytes, Vec<Bytes>)| {
            let (mut done, mut repeats) = (put(&client, key.clone(), &values).await, 0..REPEATS);
            while matches!(done, Err(Error::Unknown(_))) && repeats.next().is_some() {
                done = put(&client, key.clone(), &values).await;
            }
            check(&format!("{name}/{}", String::from_utf8_lossy(&key)), done)
        };
        stream::iter(rows).map(Ok).try_for_each_concurrent(PARALLEL, |row| write(row)).await?;
    }
    Ok(())
}

async fn put(client: &Client, key: Bytes, values: &[Bytes]) -> Result<(), Error> {
    if let [value] = values {
        return client.put(key, value.clone()).await.map(drop);
    }
    // Writes that replace the same read become siblings.
    let read = client.get(key).await?;
    for value in values {
        client.replace(&read, value.clone()).await?;
    }
    Ok(())
}
