//! `check`: names the files that lack copies, and with `--verify` reads every copy.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use synod_cli::exit::{Exit, Result};
use synod_cli::outln;
use synod_cli::output::print_json;
use synod_engine::SmallSet;
use synod_fs_client::{Chunk, Client, Error, Fault, File, NodeId, Path, Refusal, SNAPSHOTS};

use crate::About;
use crate::show::one_line;

/// Number of files that are verified at the same time.
const PARALLEL_FILES: usize = 8;
/// Maximum number of times that a chunk is read, if it keeps moving or changing meanwhile.
const MAX_ATTEMPTS: usize = 3;

/// The damage of one file.
#[derive(Default)]
struct Damage {
    chunks: u64,
    /// Chunks with bytes that no copy has intact.
    lost: u64,
    /// The other chunks that lack a copy.
    under_replicated: u64,
    /// The copies that failed verification: the chunk's offset, the holder, and the reason.
    bad_copies: Vec<(u64, NodeId, Fault)>,
}

pub(crate) async fn check(client: &Client, root: &Path, verify: bool, json: bool) -> Result<Exit> {
    let check = client.check(root).await.about(root)?;
    let mut damaged = match verify {
        true => Verifier::new(client).await.about(root)?.tree(root).await?,
        false => BTreeMap::new(),
    };
    for file in check.damaged {
        let damage = damaged.entry(file.path).or_default();
        damage.chunks = file.chunks;
        damage.lost = damage.lost.max(file.lost);
        let rest = file.chunks.saturating_sub(damage.lost);
        damage.under_replicated = damage.under_replicated.max(file.under_replicated).min(rest);
    }
    for (path, damage) in &damaged {
        print(path, damage, json);
    }
    let lost = damaged.values().filter(|damage| damage.lost > 0).count();
    let (files, chunks, short) = (check.files, check.chunks, damaged.len() - lost);
    if json {
        print_json(&json!({
            "files": files,
            "chunks": chunks,
            "lost_files": lost,
            "under_replicated_files": short,
            "verified": verify,
        }));
    } else {
        outln!("files: {files}, chunks: {chunks}; lost files: {lost}, under-replicated: {short}");
    }
    Ok(if damaged.is_empty() { Exit::Done } else { Exit::No })
}

fn print(path: &str, damage: &Damage, json: bool) {
    let Damage { chunks, lost, under_replicated, bad_copies } = damage;
    if json {
        let copy = |(offset, holder, fault): &(u64, NodeId, Fault)| json!({ "offset": offset, "node": holder.0, "error": fault.to_string() });
        return print_json(&json!({
            "path": path,
            "chunks": chunks,
            "lost_chunks": lost,
            "under_replicated_chunks": under_replicated,
            "bad_copies": bad_copies.iter().map(copy).collect::<Vec<_>>(),
        }));
    }
    let (label, count) =
        if *lost > 0 { ("lost", lost) } else { ("under-replicated", under_replicated) };
    outln!("{label}: {} ({count} of {chunks} chunks)", one_line(path));
    for (offset, holder, fault) in bad_copies {
        outln!("  the chunk at offset {offset}, on node {}: {}", holder.0, one_line(fault));
    }
}

/// Reads the copies on all servers that are up. The master accounts for the others.
struct Verifier<'a> {
    client: &'a Client,
    down: SmallSet<NodeId>,
}

impl<'a> Verifier<'a> {
    async fn new(client: &'a Client) -> std::result::Result<Self, Error> {
        let down = client.servers().await?.into_iter().filter(|(_, server)| !server.is_up);
        Ok(Self { client, down: down.map(|(id, _)| id).collect() })
    }

    /// The files with bad copies at or below `root`, including those in snapshots.
    async fn tree(&self, root: &Path) -> Result<BTreeMap<String, Damage>> {
        let (mut stack, mut files) = (vec![root.clone()], Vec::new());
        while let Some(path) = stack.pop() {
            let entries = match self.client.list(&path).await {
                Err(Error::Refused(Refusal::NotADirectory)) => {
                    files.push(path);
                    continue;
                }
                // A directory without snapshots has no `.snapshot`.
                Err(Error::Refused(Refusal::NotFound)) => continue,
                entries => entries.about(&path)?,
            };
            stack.extend(path.join(SNAPSHOTS));
            for (name, status) in entries {
                let child = path.join(&name).about(name)?;
                if status.is_directory() { &mut stack } else { &mut files }.push(child);
            }
        }
        let verify = async |path: Path| match self.file(&path).await {
            // The file was deleted or cut during the check.
            Err(Error::Refused(Refusal::NotFound) | Error::Truncated) => Ok(None),
            damage => {
                let damage = damage.about(&path)?;
                Ok((!damage.bad_copies.is_empty()).then(|| (path.to_string(), damage)))
            }
        };
        let verified = stream::iter(files).map(verify).buffer_unordered(PARALLEL_FILES);
        verified.try_filter_map(async |damaged| Ok(damaged)).try_collect().await
    }

    async fn file(&self, path: &Path) -> std::result::Result<Damage, Error> {
        let (file, mut damage) = (self.client.open(path).await?, Damage::default());
        for (offset, chunk) in file.chunks(0..u64::MAX).await? {
            let (is_readable, faults) = self.chunk(&file, path, offset, chunk).await?;
            damage.chunks += 1;
            if !faults.is_empty() {
                *if is_readable { &mut damage.under_replicated } else { &mut damage.lost } += 1;
            }
            damage.bad_copies.extend(faults.into_iter().map(|(id, fault)| (offset, id, fault)));
        }
        Ok(damage)
    }

    /// Whether a chunk without an intact copy may still be readable: each copy may be damaged in another
    /// block, and a holder that does not answer proves no loss.
    async fn may_be_whole(&self, path: &Path, mut chunk: Chunk) -> bool {
        chunk.holders.retain(|holder| !self.down.contains(holder));
        let lost = self.client.links().lost_ranges(Some(path), &chunk).await;
        !lost.is_ok_and(|lost| !lost.is_empty())
    }

    /// Returns whether the chunk can be read, and the faults of its copies.
    async fn chunk(
        &self,
        file: &File,
        path: &Path,
        offset: u64,
        mut chunk: Chunk,
    ) -> std::result::Result<(bool, Vec<(NodeId, Fault)>), Error> {
        let mut attempts = 0;
        loop {
            let holders = chunk.holders.iter().filter(|holder| !self.down.contains(holder));
            let read = async |holder: &NodeId| (*holder, file.verify_copy(&chunk, *holder).await);
            let copies = join_all(holders.map(read)).await;
            let has_intact = copies.iter().any(|(_, result)| result.is_ok());
            let faults = copies.into_iter().filter_map(|(id, result)| Some((id, result.err()?)));
            // The log protects a logged chunk. A member that lags does not have it yet.
            let is_safe = has_intact && chunk.stamp.is_logged();
            let faults: Vec<_> = faults.filter(|_| !is_safe).collect();
            let is_damaged = faults.iter().any(|(_, fault)| *fault == Fault::Damaged);
            attempts += 1;
            if faults.is_empty() {
                return Ok((true, faults));
            }

            // A holder also lacks a chunk that has moved or changed since it was located.
            if !is_damaged && attempts < MAX_ATTEMPTS {
                let Some((_, located)) = file.chunks(offset..offset + 1).await?.pop() else {
                    return Ok((true, Vec::new()));
                };
                if located != chunk {
                    chunk = located;
                    continue;
                }
            }
            return Ok((has_intact || self.may_be_whole(path, chunk).await, faults));
        }
    }
}
