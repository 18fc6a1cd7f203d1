//! Commands and queries, to this node's copy of the master.

use std::sync::Mutex;
use std::time::{Duration, Instant, UNIX_EPOCH};

use synod_consensus::{Outcome, Refusal, StateMachine};
use synod_files::wire::Declined;
use synod_namespace::{Answer, Command, Entry, Error, Heartbeat, Namespace, Query, Response};
use synod_runtime::{Handle, Oneshot};

use crate::locked;

/// The longest name of a host, with a port.
const MAX_NAME_BYTES: usize = 261;

type Answered = Result<Answer, Error>;

pub(crate) struct Master {
    pub(crate) group: Handle<Namespace, Oneshot<Namespace>>,
    /// This node has applied all that was committed before then. The audit's reads keep it recent.
    current_at: Mutex<Option<Instant>>,
}

impl Master {
    pub(crate) fn new(group: Handle<Namespace, Oneshot<Namespace>>) -> Self {
        Self { group, current_at: Mutex::default() }
    }

    pub(crate) async fn command(&self, command: Command) -> Result<Response, Declined> {
        if let Command::Duty(..) = command {
            return Ok(Err(Error::Malformed));
        }
        let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        match self.group.write(Entry { now_ms, command }.encode()).await {
            Outcome::Refused(Refusal::TooLarge { .. }) => Ok(Err(Error::Malformed)),
            outcome => self.done(outcome),
        }
    }

    pub(crate) async fn query(&self, query: Query) -> Result<Answered, Declined> {
        // What a heartbeat says goes into the log for good.
        if let Query::Repairs(id, Heartbeat { server, .. }) = &query
            && (self.group.status().log.members.member(*id).is_none()
                || server.address.len().max(server.rack.len()) > MAX_NAME_BYTES)
        {
            return Err(Declined::Refused("the heartbeat is not that of a member".into()));
        }
        let asked_at = Instant::now();
        let answer = self.done(self.group.query(query).await)?;
        *locked(&self.current_at) = Some(asked_at);
        if answer == Err(Error::AskLeader) {
            Err(Declined::NotLeader(self.leader()))
        } else {
            Ok(answer)
        }
    }

    pub(crate) async fn stale_query(
        &self,
        query: Query,
    ) -> Result<(Answered, Option<Duration>), Declined> {
        let current_at = *locked(&self.current_at);
        let answer = self.group.look(move |state| state.read(&query)).await;
        let answer = answer.ok_or_else(|| Declined::Refused(Refusal::Busy.to_string()))?;
        Ok((answer, current_at.map(|at| at.elapsed())))
    }

    /// How many nodes the master has. None on a node that joined a cluster without a file system.
    pub(crate) fn members(&self) -> usize {
        self.group.status().log.members.iter().count()
    }

    fn done<T>(&self, outcome: Outcome<T>) -> Result<T, Declined> {
        match outcome {
            Outcome::Done(answer) => Ok(answer),
            Outcome::Refused(Refusal::NotLeader { .. }) => Err(Declined::NotLeader(self.leader())),
            Outcome::Refused(refusal) => Err(Declined::Refused(refusal.to_string())),
            Outcome::Unknown => Err(Declined::Unknown),
        }
    }

    /// The leader's address, if another node leads.
    pub(crate) fn leader(&self) -> Option<String> {
        self.group.http_address(self.group.status().log.leader?)
    }
}
