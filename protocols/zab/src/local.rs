//! The node's interface to its driver and its user: start-up, status, requests and task results.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_consensus::{Event, Index, Membership, Output, Refusal, ReplicatedLog, Request, Status};
use synod_engine::{Context, TaskId, Token};
use synod_log::Cause;

use crate::role::Role;
use crate::{Rules, Zab};

impl<R: Rules> ReplicatedLog for Zab<R> {
    fn status(&self) -> Status {
        let (role, leader, epoch) = self.leadership();
        let last = self.state.log.last().index;
        let mut status = self.state.replica.status(role, leader, epoch, last);
        if let Role::Leader(leader) = &self.role {
            status.peers = leader.peers();
        }
        status
    }

    fn recall(&mut self, committed: Index) {
        self.state.log.recall(committed);
    }

    fn founds_nothing(&mut self) {
        self.state.config.part.initial_voters = None;
    }

    fn found(&mut self, context: &mut Context<'_, Self>, members: Arc<Membership>) {
        if self.state.replica.members.current().is_empty() {
            self.state.found(context, members);
            self.look_unless_led(context);
            self.announce(context);
        }
    }
}

impl<R: Rules> Zab<R> {
    /// Handles the first input of a run. A new cluster's initial voters become the first record.
    pub(crate) fn start(&mut self, context: &mut Context<'_, Self>) {
        // After the first run, the history decides the membership, whatever the configuration says.
        let is_new = self.state.has_no_record();
        if let Some(voters) = self.state.config.part.initial_voters.as_ref().filter(|_| is_new) {
            let founders = Arc::new(Membership::founded_by(voters));
            self.state.replica.members.rebase(Index::ZERO, founders);
            self.state.write_checkpoint(context);
        }

        self.state.replica.emit_restored(context);
        self.state.log.commit_recalled(&mut self.state.replica, context);

        // A restarted leader never resumes its epoch. It may have sent proposals that its own disk
        // lost, and would use their zxids again.
        self.look(context);
    }

    pub(crate) fn task_done(
        &mut self,
        context: &mut Context<'_, Self>,
        id: TaskId,
        output: Output,
    ) {
        let read = match output {
            Output::Snapshot { index, blob } => {
                self.state.snapshot_done(context, id, Some((index, blob)));
                let installs = self.role.installs();
                return self.state.snapshot_for(context, Cause::Applied { installs });
            }
            Output::SnapshotFailed => return self.state.snapshot_done(context, id, None),
            Output::Log(batches) => batches,
            Output::LogFailed => Vec::new(),
        };
        if let Role::Leader(leader) = &mut self.role {
            leader.log_read(&self.state, context, id, &read);
        }
    }

    pub(crate) fn request(
        &mut self,
        context: &mut Context<'_, Self>,
        token: Token,
        request: Request,
    ) {
        // Requests are served only in phase 3. Before it, the history is not known to be committed.
        match (&mut self.role, request) {
            (_, Request::Compact) => self.state.snapshot_for(context, Cause::Asked),
            (Role::Leader(leader), Request::Propose(command)) if leader.serves() => {
                leader.requests.propose(&self.state.replica, context, token, command);
            }
            (Role::Leader(leader), Request::Read) if leader.serves() => {
                leader.requests.read(&self.state.replica, context, token);
            }
            (Role::Leader(leader), Request::Change(changes)) => {
                leader.change(&mut self.state, context, token, &changes);
            }
            (Role::Leader(leader), Request::Transfer(target)) if leader.serves() => {
                leader.transfer(&self.state, context, token, target);
            }
            (Role::Follower(follower), Request::Read) if follower.serves() => {
                follower.requests.read(&self.state.replica, context, token);
            }
            (Role::Follower(follower), Request::Propose(command)) if follower.serves() => {
                let leader = follower.known_leader();
                follower.requests.forward(&self.state.replica, context, leader, token, command);
            }
            (
                _,
                Request::Propose(_) | Request::Read | Request::Change(_) | Request::Transfer(_),
            ) => {
                let refusal = Refusal::NotLeader { leader: self.leadership().1 };
                context.emit_now(Event::Refused { token, refusal });
            }
        }
    }

    pub(crate) fn cancel(&mut self, context: &mut Context<'_, Self>, token: Token) {
        match &mut self.role {
            Role::Looking(_) | Role::Discovery(_) => {}
            Role::Follower(follower) => follower.requests.cancel(context, token),
            Role::Leader(leader) => leader.requests.cancel(context, token),
        }
    }
}
