//! The end of a relay: the guest's result, and the state in which its hosts leave it.

use std::time::Duration;

use synod_vm_core::{Ending, Outcome, Vm};
use tokio::process::Child;
use tokio::time::{sleep, timeout};

use super::{Failure, Relay, Settings};
use crate::arbiter::Claims;
use crate::mesh::Mesh;
use crate::wire::{Closure, LinkMessage, TIMEOUT};
use crate::{Error, Result};

impl Relay {
    /// The guest's outcome, or the reason why there is none.
    fn result(&mut self) -> Result<Outcome> {
        let why = match (self.outcome.take(), self.failure.take()) {
            (Some(outcome), _) => return Ok(outcome),
            (_, Some(Failure::Replaced(why))) => format!("{why}; the guest continues"),
            (_, Some(Failure::Cancelled)) => "the restart was cancelled".into(),
            (_, Some(Failure::Lost)) if self.has_started => {
                "the guest is lost: its primary has ended, and no backup was ready to take over"
                    .into()
            }
            (_, Some(Failure::Lost)) => {
                "the replicas keep exiting before the guest has started".into()
            }
            (_, None) if self.may_continue() => {
                "the primary cannot be reached, so the guest may still run; see `synod vm ps`"
                    .into()
            }
            (_, None) => {
                "the guest did not notice that it was switched off; its folders were not written"
                    .into()
            }
        };
        Err(Error::Halted(why))
    }

    /// Whether the guest may continue after this relay has ended.
    fn may_continue(&self) -> bool {
        match (&self.outcome, &self.failure) {
            (Some(_), _) | (_, Some(Failure::Lost | Failure::Cancelled)) => false,
            (_, Some(Failure::Replaced(_))) => true,
            (None, None) => self.mesh.misses_a_replica() && self.report().primary().is_none(),
        }
    }

    /// The state in which the hosts leave the guest. `None` if it may continue.
    fn closure(&self, are_folders_written: bool) -> Option<Closure> {
        let is_finished = |outcome: &Outcome| match outcome.ending {
            Ending::Stopped => self.gives_up_state,
            ref ending => !ending.is_failure(),
        };
        match (&self.outcome, &self.failure) {
            _ if self.may_continue() => None,
            (Some(outcome), _) if is_finished(outcome) && are_folders_written => {
                Some(Closure::Saved)
            }
            (None, _) if self.has_no_state() => Some(Closure::Saved),
            (None, Some(Failure::Lost | Failure::Cancelled)) => Some(Closure::Lost),
            (outcome, _) => Some(Closure::Kept(outcome.clone())),
        }
    }

    /// Whether the guest has never run.
    fn has_no_state(&self) -> bool {
        let is_first_run = self.mesh.welcome.restart.is_none();
        is_first_run && !self.has_started && self.outcome.is_none() && !self.may_continue()
    }

    pub(super) async fn close(mut self, mut stop: impl AsyncFnMut()) -> Result<Outcome> {
        // The writer must not wait for room to reply.
        self.queues.inputs.close();
        let (home, has_host) = (self.mesh.home.clone(), self.host.is_some());
        if self.outcome.is_some() && !has_host {
            self.console.print_notice(
                "this relay cannot write the guest's folders, so the replicas keep their logs",
            );
        }
        let written = match self.host.take() {
            Some(writer) => writer.close().await,
            None => Ok(()),
        };
        while let Ok(warning) = self.queues.warnings.try_recv() {
            self.console.print_notice(&warning);
        }
        let is_written = self.outcome.is_some() && has_host && written.is_ok();

        let mut closure = self.closure(is_written);
        let mut noted = match (&closure, &self.outcome) {
            (Some(Closure::Kept(outcome)), _) => home.note_kept(outcome.as_ref()),
            (Some(Closure::Saved), Some(outcome)) => home.write_outcome(outcome),
            (Some(Closure::Saved), None) => home.note_created(),
            (Some(Closure::Lost) | None, _) => Ok(()),
        };
        if is_written || self.has_no_state() {
            noted = noted.and_then(|()| home.set_unsaved(false));
        }
        // This host would take the guest for one that was cut short, and look for its logs.
        if noted.is_err() && closure == Some(Closure::Saved) {
            closure = Some(Closure::Kept(self.outcome.clone()));
        }

        let result = self.result().and_then(|outcome| written.and(noted).map(|()| outcome));
        let Self { mesh, first_replica, clients, console, queues, .. } = self;
        drop(queues);
        let dismissed = async {
            match closure {
                Some(closure) => end_machine(mesh, first_replica, closure).await,
                None => mesh.close(None).await,
            }
        };
        tokio::select! {
            _ = async { tokio::join!(clients.close(), console.close(), dismissed) } => {}
            () = stop() => {}
        }
        result
    }
}

/// Ends the replicas, and waits for those on this host to write out their logs.
async fn end_machine(mesh: Mesh, first_replica: Option<Child>, closure: Closure) {
    let (home, claims) = (mesh.home.clone(), Claims::new(&mesh.welcome, mesh.key));
    // A restart on several hosts needs the claims to identify the newest log, and the addresses to
    // find the others. On one host, an orderly end leaves one log.
    let is_local = Settings::for_restart(&home).is_some_and(|settings| settings.is_local());
    let is_over =
        closure == Closure::Saved || is_local && matches!(closure, Closure::Kept(Some(_)));
    // Without the claims, a replica that returns from a partition would win and run the guest again.
    // Only the first relay has seen all replicas.
    let is_final = is_over && mesh.welcome.id == Vm::RELAY && !mesh.misses_a_replica();

    let is_linked = |child: &Child| mesh.linked().any(|contact| Some(contact.pid) == child.id());
    if let Some(mut starting) = first_replica.filter(|child| !is_linked(child)) {
        starting.kill().await.ok();
    }
    mesh.close(Some(LinkMessage::End(closure))).await;
    let ended = async {
        while home.has_replicas() {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(TIMEOUT, ended).await.ok();

    if is_over {
        home.forget_members();
    }
    if is_final && let Ok(claims) = claims {
        timeout(TIMEOUT, claims.forget()).await.ok();
    }
}
