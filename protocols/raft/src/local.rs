//! The node's interface to its driver and its user: start-up, status, requests and task results.

use alloc::sync::Arc;

use synod_consensus::{Event, Index, Membership, Output, Refusal, ReplicatedLog, Request, Status};
use synod_engine::{Context, Instant, TaskId, Token};
use synod_log::Cause;

use crate::role::{Becomes, Campaign, Role};
use crate::{Raft, Rules};

impl<R: Rules> ReplicatedLog for Raft<R> {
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

    /// Continues as after a restart, even if the node has already voted or follows a founding
    /// member that started earlier.
    fn found(&mut self, context: &mut Context<'_, Self>, members: Arc<Membership>) {
        if self.state.replica.members.current().is_empty() {
            self.state.replica.members.rebase(Index::ZERO, members);
            self.state.write_checkpoint(context);
            self.start(context);
            self.announce(context);
        }
    }

    fn lease(&self) -> Option<Instant> {
        match &self.role {
            Role::Leader(leader) => {
                leader.requests.promises.end(self.state.me(), self.state.quorum())
            }
            Role::Follower(_) | Role::Candidate(_) => None,
        }
    }
}

impl<R: Rules> Raft<R> {
    /// Handles the first input of a run. In a new cluster, the initial voters become the first
    /// record.
    pub(crate) fn start(&mut self, context: &mut Context<'_, Self>) {
        // After the first run, the log decides the membership, whatever the configuration says.
        let is_new = self.state.has_no_record();
        if let Some(voters) = self.state.config.part.initial_voters.as_ref().filter(|_| is_new) {
            let founders = Arc::new(Membership::founded_by(voters));
            self.state.replica.members.rebase(Index::ZERO, founders);
            self.state.write_checkpoint(context);
        }

        self.state.begin(context.now());
        self.state.replica.emit_restored(context);
        self.state.log.commit_recalled(&mut self.state.replica, context);
        if let Role::Follower(follower) = &self.role {
            follower.wait(&self.state, context);
        }

        // A single voter has no leader to wait for, and no competitor.
        let is_free = self.state.replica.bound_for(context.now()).is_zero();
        if is_free && self.state.may_lead() && self.state.replica.other_voters().next().is_none() {
            self.become_(context, Becomes::Candidate(Campaign::PreVote));
        }
    }

    pub(crate) fn task_done(
        &mut self,
        context: &mut Context<'_, Self>,
        id: TaskId,
        output: Output,
    ) {
        match (output, &mut self.role) {
            (Output::Snapshot { index, blob }, _) => {
                self.state.snapshot_done(context, id, Some((index, blob)));
                self.state.snapshot_for(context, Cause::Applied { installs: self.role.installs() });
            }
            (Output::SnapshotFailed, _) => self.state.snapshot_done(context, id, None),
            (Output::Log(batches), Role::Leader(leader)) => {
                leader.log_read(&self.state, context, id, &batches);
            }
            (Output::LogFailed, Role::Leader(leader)) => {
                leader.log_read(&self.state, context, id, &[]);
            }
            (Output::Log(_) | Output::LogFailed, Role::Follower(_) | Role::Candidate(_)) => {}
        }
    }

    pub(crate) fn request(
        &mut self,
        context: &mut Context<'_, Self>,
        token: Token,
        request: Request,
    ) {
        match (&mut self.role, request) {
            (Role::Leader(leader), Request::Propose(command)) => {
                leader.requests.propose(&self.state.replica, context, token, command);
            }
            (Role::Leader(leader), Request::Read) => {
                leader.requests.read(&self.state.replica, context, token);
            }
            (Role::Leader(leader), Request::Change(changes)) => {
                leader.change(&mut self.state, context, token, &changes);
            }
            (Role::Leader(leader), Request::Transfer(target)) => {
                leader.transfer(&self.state, context, token, target);
            }
            (Role::Follower(follower), Request::Read) if follower.leader.is_some() => {
                follower.requests.read(&self.state.replica, context, token);
            }
            (_, Request::Compact) => self.state.snapshot_for(context, Cause::Asked),
            (Role::Follower(follower), Request::Propose(command)) => {
                follower.requests.forward(
                    &self.state.replica,
                    context,
                    follower.leader,
                    token,
                    command,
                );
            }
            (Role::Follower(_) | Role::Candidate(_), _) => {
                let refusal = Refusal::NotLeader { leader: self.leadership().1 };
                context.emit_now(Event::Refused { token, refusal });
            }
        }
    }
}
