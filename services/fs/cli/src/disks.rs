//! `disks`: lists, drains and removes the disks of storage nodes, as `synod members` does members.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use serde_json::json;
use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::output::{print_json, table};
use synod_cli::{note, outln};
use synod_engine::SmallSet;
use synod_fs_client::disks::{DiskState, Drain, ServerSpace, Space};
use synod_fs_client::{Affected, Client, NodeId};
use tokio::time::sleep;

use crate::About;
use crate::show::{one_line, size};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum interval between two lines of progress.
const NOTE_INTERVAL: Duration = Duration::from_secs(2);
/// Time without progress after which the command gives up, unless `--timeout-ms` is given.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);

type Disks = SmallSet<NodeId>;

#[derive(Args, Debug)]
pub(crate) struct DisksArgs {
    #[command(subcommand)]
    command: Option<DisksCommand>,
    /// The value of `--timeout-ms`, which also limits the wait for a drain.
    #[arg(skip)]
    pub(crate) timeout_ms: Option<u32>,
}

#[derive(Subcommand, Debug)]
enum DisksCommand {
    /// List the disks; this is the default
    #[command(visible_alias = "ls")]
    List,
    /// Empty disks, and give them no new chunks; waits while there is progress, or for --timeout
    Drain(Selection),
    /// Let drained disks take chunks again
    Resume(Selection),
    /// Drain disks, then remove them. A disk that is down is removed at once
    Remove {
        #[command(flatten)]
        selection: Selection,
        /// Exit with code 1 if a disk does not exist (by default 0)
        #[arg(long)]
        must_exist: bool,
        /// Continue even if a disk is down and holds the last copies of data
        #[arg(long)]
        accept_data_loss: bool,
    },
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct Selection {
    /// The ids of the disks
    ids: Vec<u64>,
    /// All disks of this host
    #[arg(long, value_name = "NAME")]
    host: Option<String>,
}

impl Selection {
    /// The selected disks. One that does not exist is an error if `must_exist`, and otherwise noted.
    fn resolve(&self, space: &Space, must_exist: bool) -> Result<Disks> {
        let mut disks: Disks = self.ids.iter().copied().map(NodeId).collect();
        let is_member = |id: &&NodeId| space.servers.get(id).is_some_and(|found| !found.is_disk);
        if let Some(NodeId(id)) = disks.iter().find(is_member) {
            return Err(Failure::usage(format!(
                "node {id} is a member and no disk: use `synod members`; nothing was changed"
            )));
        }
        let is_known = |id: &NodeId| space.servers.contains_key(id);
        let unknown: Disks = disks.iter().copied().filter(|id| !is_known(id)).collect();
        disks.retain(is_known);
        let mut absent = (!unknown.is_empty()).then(|| format!("there is no {}", name(&unknown)));
        if let Some(wanted) = &self.host {
            let on_host = only_disks(space).filter(|(_, disk)| host(disk) == Some(wanted));
            disks.extend(on_host.map(|(id, _)| *id));
            absent = disks.is_empty().then(|| format!("the host {} has no disk", one_line(wanted)));
        }
        match absent {
            Some(what) if must_exist => {
                return Err(Failure::new(Exit::No, format!("{what}; nothing was changed")));
            }
            Some(what) => note!("{what}"),
            None => {}
        }
        Ok(disks)
    }
}

pub(crate) async fn run(client: &Client, args: DisksArgs, json: bool) -> Result<()> {
    let deadline = args.timeout_ms.map(|ms| Instant::now() + Duration::from_millis(ms.into()));
    let operator = Operator { client, deadline, json };
    let space = operator.space().await?;
    match args.command.unwrap_or(DisksCommand::List) {
        DisksCommand::List => {
            list(&space, json);
            return Ok(());
        }
        DisksCommand::Drain(selection) => {
            operator.drain(&selection.resolve(&space, true)?, &space).await?;
        }
        DisksCommand::Resume(selection) => {
            operator.set(&selection.resolve(&space, true)?, DiskState::Active).await?;
        }
        DisksCommand::Remove { selection, must_exist, accept_data_loss } => {
            let disks = selection.resolve(&space, must_exist)?;
            operator.remove(&disks, &space, accept_data_loss).await?;
        }
    }
    list(&operator.space().await?, json);
    Ok(())
}

struct Operator<'a> {
    client: &'a Client,
    /// The end of `--timeout-ms`.
    deadline: Option<Instant>,
    json: bool,
}

impl Operator<'_> {
    async fn space(&self) -> Result<Space> {
        self.client.space().await.about("disks")
    }

    async fn set(&self, disks: &Disks, state: DiskState) -> Result<()> {
        if disks.is_empty() {
            return Ok(());
        }
        self.client.set_disks(disks, state).await.about(name(disks))
    }

    async fn drain(&self, disks: &Disks, space: &Space) -> Result<()> {
        let staying = filter(disks, space, |disk| disk.state != DiskState::Removed);
        self.set(&staying, DiskState::Draining).await?;
        let only_copies = self.await_drain(disks, |_| true).await?;
        if only_copies.chunks == 0 {
            return Ok(());
        }
        let what = format!(
            "{} cannot be read, and no other disk has:{}\nStart the storage node: the drain then \
             continues by itself. If it runs, restore or delete these files",
            name(disks),
            losses(&only_copies)
        );
        Err(Failure::new(Exit::NotDone, what))
    }

    async fn remove(&self, disks: &Disks, space: &Space, accept_loss: bool) -> Result<()> {
        let disks = filter(disks, space, |disk| disk.state != DiskState::Removed);
        if disks.is_empty() {
            return Ok(());
        }
        let is_up = |disk: &ServerSpace| disk.server.is_up;
        let (running, name) = (filter(&disks, space, is_up), name(&disks));
        self.set(&running, DiskState::Draining).await?;
        let only_copies = self.await_drain(&disks, is_up).await?;
        if only_copies.chunks > 0 {
            let losses = losses(&only_copies);
            if !accept_loss {
                let state = if running.is_empty() { "" } else { ", but the drain continues" };
                let what = format!(
                    "{name} cannot be drained now, and these would be lost:{losses}\nStart a storage \
                     node on the old directory. To give that data up, repeat this command with \
                     --accept-data-loss. No disk was removed{state}"
                );
                return Err(Failure::new(Exit::NotDone, what));
            }
            note!("removing {name} with the last copies of:{losses}");
            return self.client.abandon_disks(&disks).await.about(name);
        }
        self.set(&disks, DiskState::Removed).await
    }

    /// Shows progress until the `disks` that are `awaited` hold no chunk that can be moved. Returns
    /// the chunks that then exist only on `disks`.
    async fn await_drain(
        &self,
        disks: &Disks,
        awaited: impl Fn(&ServerSpace) -> bool,
    ) -> Result<Affected> {
        let (mut least_chunks, mut progress_at) = (u64::MAX, Instant::now());
        let (mut progress, mut noted_at) = (String::from("no answer yet"), None::<Instant>);
        let departure = async |disks: &Disks| self.client.departure(disks).await.about(name(disks));
        loop {
            match departure(&filter(disks, &self.space().await?, &awaited)).await? {
                Some(drain) if drain.chunks == 0 && !drain.takes_chunks => {
                    if let Some(all) = departure(disks).await? {
                        return Ok(all.only_copies);
                    }
                }
                Some(drain) => {
                    if drain.chunks < least_chunks {
                        (least_chunks, progress_at) = (drain.chunks, Instant::now());
                    }
                    let is_due = noted_at.is_none_or(|at| at.elapsed() >= NOTE_INTERVAL);
                    if is_due && describe(&drain) != progress {
                        (progress, noted_at) = (describe(&drain), Some(Instant::now()));
                        if !self.json {
                            note!("draining {}: {progress}", name(disks));
                        }
                    }
                }
                None => {}
            }
            if Instant::now() + POLL_INTERVAL
                >= self.deadline.unwrap_or(progress_at + STALL_TIMEOUT)
            {
                let what = format!(
                    "the drain of {} is not finished ({progress}). Do not stop the storage node. The \
                     drain continues by itself; repeat this command to wait for it, or undo it with \
                     `synod fs disks resume`",
                    name(disks)
                );
                return Err(Failure::new(Exit::NotDone, what));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The `disks` that are listed and match.
fn filter(disks: &Disks, space: &Space, matches: impl Fn(&ServerSpace) -> bool) -> Disks {
    disks.iter().copied().filter(|id| space.servers.get(id).is_some_and(&matches)).collect()
}

fn only_disks(space: &Space) -> impl Iterator<Item = (&NodeId, &ServerSpace)> {
    space.servers.iter().filter(|(_, server)| server.is_disk)
}

fn host(disk: &ServerSpace) -> Option<&String> {
    disk.profile.as_ref().map(|profile| &profile.host)
}

fn numbers<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    ids.into_iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join(", ")
}

fn name(disks: &Disks) -> String {
    format!("{} {}", if disks.len() == 1 { "disk" } else { "disks" }, numbers(disks))
}

/// The work that is left, and the servers that may hold it up.
fn describe(drain: &Drain) -> String {
    let obstacles = [("down", &drain.down), ("full", &drain.full)].into_iter();
    let obstacles = obstacles.filter(|(_, ids)| !ids.is_empty());
    let obstacles = obstacles.map(|(state, ids)| format!("{state}: {}", numbers(ids)));
    let chunks = format!("chunks left: {}", drain.chunks);
    std::iter::once(chunks).chain(obstacles).collect::<Vec<_>>().join("; ")
}

/// Lists the files, each on a new line.
fn losses(affected: &Affected) -> String {
    let mut lines: Vec<String> = affected.paths.iter().map(one_line).collect();
    match affected.files.saturating_sub(lines.len() as u64) {
        0 => {}
        more => lines.push(format!("{more} more files; `synod fs check` names them")),
    }
    format!("\n  {}", lines.join("\n  "))
}

fn list(space: &Space, json: bool) {
    let mut rows = table(&[
        "disk", "host", "rack", "address", "state", "chunks", "used", "capacity", "damaged",
    ]);
    for (id, disk) in only_disks(space) {
        let ServerSpace { server, load, damaged, .. } = disk;
        let state = server.state(Some(disk.state));
        let capacity = disk.profile.as_ref().map(|profile| profile.capacity_bytes);
        if json {
            print_json(&json!({
                "disk": id.0,
                "host": host(disk),
                "rack": server.rack,
                "address": server.address,
                "state": state,
                "is_up": server.is_up,
                "chunks": load.chunks,
                "used_bytes": load.bytes,
                "capacity_bytes": capacity,
                "damaged": damaged,
            }));
            continue;
        }
        rows.add_row([
            id.0.to_string(),
            host(disk).map_or("-".into(), one_line),
            one_line(&server.rack),
            one_line(&server.address),
            state.into(),
            load.chunks.to_string(),
            size(load.bytes, true),
            capacity.map_or("-".into(), |bytes| size(bytes, true)),
            damaged.to_string(),
        ]);
    }
    if !json {
        outln!("{rows}");
    }
}
