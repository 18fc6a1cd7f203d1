//! Checks, while no takeover is needed, that one would work.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use synod_engine::Engine;
use synod_vm_core::{ArbiterFault, Health, Request};
use tokio::time::{sleep, timeout};

use super::{Context, Replica, TaskEvent};
use crate::arbiter::{Fault, Members};
use crate::control::NO_ROOM;
use crate::wire::LinkMessage;

/// Pause between rehearsals. Each costs the arbiter two writes.
const REHEARSAL_INTERVAL: Duration = Duration::from_secs(2);
/// The time after which a rehearsal without an answer counts as a fault.
const REHEARSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Rehearses claims for as long as the replica runs.
async fn rehearse(context: Arc<Context>) {
    let report =
        async |result| context.task_events.send(TaskEvent::Rehearsed(result)).await.is_ok();
    loop {
        // A call on a hung network file system cannot be cancelled, so no second one is started.
        let mut running = std::pin::pin!(context.claims.rehearse(context.claimant));
        let result = if let Ok(result) = timeout(REHEARSAL_TIMEOUT, &mut running).await {
            result
        } else {
            let why = format!("no answer for {} s", REHEARSAL_TIMEOUT.as_secs());
            report(Err(Fault::new(ArbiterFault::Unreachable, why))).await;
            running.await
        };
        if !report(result).await {
            return;
        }
        sleep(REHEARSAL_INTERVAL).await;
    }
}

impl Replica {
    /// Changes the health in the engine, whose status carries it to all members.
    fn update_health(&mut self, change: impl FnOnce(&mut Health)) {
        let before = self.driver.engine().view().health;
        let mut health = before;
        change(&mut health);
        if health != before {
            self.driver.request(Request::Health(health));
        }
    }

    pub(super) fn begin_rehearsals(&mut self) {
        self.update_health(|health| health.arbiter = Some(ArbiterFault::Untried));
        synod_io::task::spawn(rehearse(self.context.clone()));
    }

    pub(super) fn on_rehearsed(&mut self, result: Result<Members, Fault>) {
        // Replicas on one host die together with it anyway.
        let has_own_host = !self.mesh.own.address.ip().is_loopback();
        let hosts_arbiter =
            has_own_host && result.as_ref().is_ok_and(|members| members.needs_this_host);
        let remark = match &result {
            Err(fault) => Some(format!("{}: {fault}", fault.kind)),
            Ok(_) if hosts_arbiter => Some(
                "shares its machine with the arbiter: too few of the arbiter's nodes run elsewhere"
                    .into(),
            ),
            Ok(_) => None,
        };
        // The reason leaves before the status, so that no report has a fault without it.
        self.mesh.update_condition(|condition| condition.arbiter = remark);
        self.mesh.broadcast(&self.mesh.gossip());
        self.update_health(|health| {
            health.arbiter = result.as_ref().err().map(|fault| fault.kind);
            health.hosts_arbiter = hosts_arbiter;
        });

        if let Ok(members) = result
            && members != Members::default()
        {
            self.mesh.broadcast(&LinkMessage::Arbiter(members));
        }
    }

    /// Checks the interface for the guest's own address, and reports a change to the user.
    pub(super) fn check_interface(&mut self) {
        let fault = self.front.as_mut().and_then(|front| front.check_interface().err());
        if fault != self.driver.engine().view().health.interface {
            self.update_health(|health| health.interface = fault);
            self.warn(&fault.map_or("is healthy again".into(), |fault| fault.to_string()));
        }
    }

    /// Checks the free space for the stored log, and reports a change to the user.
    pub(super) fn check_room(&mut self) {
        let Some(recorder) = &mut self.recorder else { return };
        recorder.check_room();

        let waits = recorder.waits_for_room;
        let mut has_waited = false;
        self.mesh.update_condition(|own| has_waited = std::mem::replace(&mut own.is_full, waits));
        if waits != has_waited {
            self.warn(if waits { NO_ROOM } else { "has room for its log again" });
        }
    }

    /// Prints the changes of this replica's condition, for the command that has started it.
    pub(super) fn print_news(&mut self) {
        for line in self.mesh.news.drain(..) {
            // A terminal that takes no output must not delay heartbeats.
            synod_io::task::spawn_blocking(move || writeln!(io::stderr(), "synod vm: {line}"));
        }
    }
}
