//! Faults of storage nodes.
//!
//! Any number of nodes may be killed or suspended, because their chunks survive. A write is
//! acknowledged with at least two copies, so only one disk is destroyed at a time, and the next only
//! after all chunks have had their copies again.

use std::time::Duration;

use synod_engine::{NodeId, Random};
use synod_io::process::Signal;
use synod_kit::torture::{Kind, Target, Verdict, choose, inject_into_nodes, log_uniform};
use tokio::time::sleep;
use tracing::info;

use super::storage::{Disk, Storage, end, host};
use super::{TIMEOUTS_MS, connect};

/// Pause between two attempts at a command, and between two questions to the master.
const PAUSE: Duration = Duration::from_millis(250);

/// Mean pause between two faults of this kind. There are many more storage nodes than members.
pub(super) fn mean_gap(kind: Kind) -> Duration {
    match kind {
        Kind::Kill => Duration::from_secs(2),
        Kind::Damage | Kind::Churn => Duration::from_secs(3),
        _ => kind.mean_gap(),
    }
}

impl Storage {
    /// Injects one fault and heals it. One in four kills and suspensions hits the members.
    pub(super) async fn inject(
        &self,
        kind: Kind,
        target: &Target,
        random: &mut Random,
    ) -> Result<(), Verdict> {
        match kind {
            Kind::Kill if random.below(4) > 0 => self.kill(target, random).await,
            Kind::Stop if random.below(4) > 0 => {
                self.suspend(target, random).await;
                Ok(())
            }
            Kind::Damage => self.destroy_disk(target, random).await,
            Kind::Churn => self.churn(target, random).await,
            _ => inject_into_nodes(kind, target, random).await,
        }
    }

    /// Kills one or two nodes, and starts them again after a while.
    async fn kill(&self, target: &Target, random: &mut Random) -> Result<(), Verdict> {
        let count = random.between(1, 2);
        let reserved: Vec<_> = (0..count).filter_map(|_| self.nodes.reserve_any(random)).collect();
        if reserved.is_empty() {
            return Ok(());
        }
        let hosts: Vec<String> = reserved.iter().map(|reserved| host(reserved.node)).collect();
        let _fault = target.timeline.fault(Kind::Kill, hosts.join(", "));
        for reserved in &reserved {
            end(&self.take_process(reserved.node), Signal::KILL).await;
        }
        target.sleep_until_healing(log_uniform(random, 100, 6_000)).await;
        reserved.iter().try_for_each(|reserved| self.start(reserved.node))
    }

    async fn suspend(&self, target: &Target, random: &mut Random) {
        let Some(reserved) = self.nodes.reserve_any(random) else { return };
        let _fault = target.timeline.fault(Kind::Stop, host(reserved.node));
        let process = self.process(reserved.node);
        process.signal(Signal::STOP);
        target.sleep_until_healing(log_uniform(random, 50, 8_000)).await;
        process.signal(Signal::CONT);
    }

    /// Deletes a disk under its running node, removes it from the cluster, and adds an empty one.
    async fn destroy_disk(&self, target: &Target, random: &mut Random) -> Result<(), Verdict> {
        let Some(reserved) = self.nodes.reserve_any(random) else { return Ok(()) };
        let node = reserved.node;
        let disks = self.listed_disks(node, target).await;
        let Some((disk, id)) = choose(&disks, random) else { return Ok(()) };
        let what = format!("disk {id} of {} is destroyed", host(node));
        let _fault = target.timeline.fault(Kind::Damage, what);
        let (process, destroyed) = (self.take_process(node), disk.dir.with_extension("destroyed"));
        // A write that began before the rename can add a file during the first attempt.
        let delete = || std::fs::remove_dir_all(&destroyed);
        std::fs::rename(&disk.dir, &destroyed)
            .and_then(|()| delete().or_else(|_| delete()))
            .map_err(|error| Verdict::Died(format!("disk {id} cannot be deleted: {error}")))?;
        self.retry("remove", &[id]).await;
        end(&process, Signal::TERM).await;
        self.discard_disk(node, disk);
        self.add_disk(node, disk.units)?;
        self.start(node)?;
        drop(reserved);
        let client = connect(&target.servers(), TIMEOUTS_MS[1]);
        while !target.is_healing()
            && !client.health().await.is_ok_and(|health| health.under_replicated == 0)
        {
            sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Adds a node and a disk, and then drains and removes another node and another disk.
    async fn churn(&self, target: &Target, random: &mut Random) -> Result<(), Verdict> {
        let reserved = self.nodes.reserve_any(random).zip(self.nodes.reserve_any(random));
        let Some((leaving, staying)) = reserved else { return Ok(()) };
        let (old, node) = (leaving.node, staying.node);
        let disks = self.listed_disks(node, target).await;
        let Some((disk, id)) = choose(&disks, random) else { return Ok(()) };
        if self.listed_disks(old, target).await.is_empty() {
            return Ok(());
        }
        let (new, old_host) = (host(self.add_node()?), host(old));
        let what = format!("{new} replaces {old_host}, and {} replaces disk {id}", host(node));
        let _fault = target.timeline.fault(Kind::Churn, what);
        end(&self.take_process(node), Signal::TERM).await;
        self.add_disk(node, disk.units)?;
        self.start(node)?;

        let (old_process, by_host, by_id) =
            (self.take_process(old), ["--host", &old_host], [&**id]);
        tokio::join!(self.remove(&by_host), self.remove(&by_id));
        self.nodes.dismiss(old);
        end(&old_process, Signal::KILL).await;
        for disk in self.disks(old) {
            self.discard_disk(old, &disk);
        }
        end(&self.take_process(node), Signal::TERM).await;
        self.discard_disk(node, disk);
        self.start(node)
    }

    /// The disks of `node` with their ids, or none if the master does not list them all yet.
    async fn listed_disks(&self, node: u64, target: &Target) -> Vec<(Disk, String)> {
        let client = connect(&target.servers(), TIMEOUTS_MS[1]);
        let servers = client.servers().await.unwrap_or_default();
        let disks = self.disks(node).into_iter().map(|disk| {
            let id = disk.id().filter(|id| servers.contains_key(&NodeId(*id)))?;
            Some((disk, id.to_string()))
        });
        disks.collect::<Option<_>>().unwrap_or_default()
    }

    /// Removes disks without the loss of a copy. `remove` alone would not wait for a disk that is down.
    async fn remove(&self, disks: &[&str]) {
        self.retry("drain", disks).await;
        self.retry("remove", disks).await;
    }

    /// Repeats a command of `synod fs disks` until it succeeds. Success may have to wait until the
    /// faults end. The recovery time limit applies from then on.
    async fn retry(&self, command: &str, disks: &[&str]) {
        while let Err(why) = self.command(&[&["disks", command], disks].concat()).await {
            info!("`fs disks {command}` is repeated: {why}");
            sleep(PAUSE).await;
        }
    }
}
