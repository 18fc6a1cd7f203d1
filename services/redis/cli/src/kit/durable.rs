//! `synod torture redis`: job queues and locks in the durable mode, through every node.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use synod_harness::workload::http::health;
use synod_harness::workload::{Calls, CheckedWorkload, History, Live, Outcome, Server, Workload};
use synod_kit::torture::{
    self, Checked, Driver, NextRound, Pending, Service, Subject, Verdict, check_calls,
};
use synod_redis_client::{Client, Outcome as Failed};
use synod_redis_sim::durable::history::{self, Answer, Call, Step, check_locks};
use synod_sim::Rng;
use tokio::time::{sleep, timeout};

/// Timeout of a call. Longer than a node waits for a leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) static TORTURE: Subject = Subject {
    tenant: Some(&super::tenant::TENANT),
    ..Subject::new("redis", "The durable mode of the cache: job queues and locks", || Box::new(Run))
};

struct Run;

impl Driver for Run {
    fn round<'a>(
        &self,
        round: &'a NextRound<'a>,
    ) -> Pending<'a, torture::Result<torture::Outcome>> {
        round.run(Queues { prefix: format!("{}/", round.name), count: round.keys })
    }
}

/// The queues of one round.
struct Queues {
    prefix: String,
    count: u64,
}

impl Workload for Queues {
    type Call = Call;
    type Answer = Answer;
    /// The client's number, and the number of its calls.
    type Client = (u64, u64);

    fn client(&self, number: u64) -> (u64, u64) {
        (number, 0)
    }

    fn draw(&self, (number, calls): &mut (u64, u64), rng: &mut Rng) -> Call {
        *calls += 1;
        Call::draw(rng, self.count, (*number + 1) << 32 | *calls)
    }

    fn is_read(&self, call: &Call) -> bool {
        call.is_read()
    }

    fn is_stored(&self, call: &Call, _: &Answer) -> bool {
        matches!(call.step, Step::Push(_) | Step::PushBoth(_))
    }

    fn kind(&self, call: &Call) -> &'static str {
        match call.step {
            Step::Push(_) => "push",
            Step::PushBoth(_) => "push both",
            Step::Move => "move",
            Step::Pop => "pop",
            Step::Read => "read",
            Step::Count => "count",
            Step::Lock => "lock",
            Step::Peek => "peek",
        }
    }
}

impl CheckedWorkload for Queues {
    type Model = history::Queues;

    fn name(&self) -> Option<&'static str> {
        Some("redis")
    }

    fn last(&self, (_, calls): &mut (u64, u64)) -> Option<Call> {
        *calls += 1;
        (*calls <= self.count).then(|| Call { queue: *calls - 1, step: Step::Read })
    }

    fn history(&self, mut calls: Calls<Self>) -> History<Self> {
        calls.retain(|call| {
            call.returned.is_some() || !(call.input.is_read() || call.input.step == Step::Lock)
        });
        calls
    }

    fn examine(&self, history: &History<Self>) -> Result<(), String> {
        check_locks(history)
    }
}

impl Live for Queues {
    type Connection = Client;

    async fn connect(&self, servers: &[Server], client: u64) -> Result<Client, String> {
        let nodes = servers.iter().map(|server| server.http.as_ref().unwrap_or(&server.client));
        Ok(Client::new(nodes.cloned().collect(), CALL_TIMEOUT).durable().numbered(client))
    }

    async fn call(&self, redis: &Client, call: &Call) -> Outcome<Answer> {
        let mut commands = call.commands(&self.prefix);
        if commands.len() > 1 {
            commands.insert(0, vec!["MULTI".into()]);
            commands.push(vec!["EXEC".into()]);
        }
        let replies = redis.pipeline(&commands).await;
        match replies.and_then(|mut replies| replies.pop().expect("each command has a reply")) {
            Ok(reply) => Outcome::Done(Answer::of(&reply)),
            Err(error) if error.outcome == Failed::Unknown => Outcome::Unknown(error.to_string()),
            Err(error) => Outcome::NotDone(error.to_string()),
        }
    }
}

impl Service for Queues {
    fn is_served(&self, call: &Call, answer: &Answer) -> bool {
        call.step != Step::Lock || *answer == Answer::of(b"+OK")
    }

    fn final_call(&self, client: &mut (u64, u64)) -> Option<Call> {
        self.last(client)
    }

    /// Checks that all nodes are ready, and have the same number of keys.
    async fn inspect(
        &self,
        servers: &[Server],
        _: &[Arc<Client>],
        within: Duration,
    ) -> Result<(), Verdict> {
        let agreement = async {
            loop {
                let mut states = Vec::new();
                for address in servers.iter().filter_map(|server| server.http.as_deref()) {
                    states.push(
                        health(address, "redis")
                            .await
                            .filter(|health| health.is_ready)
                            .map(|health| health.state),
                    );
                }
                if states.iter().all(|state| state.is_some() && *state == states[0]) {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(within, agreement).await.map_err(|_| {
            Verdict::Stalled("the nodes are not all ready with the same number of keys".into())
        })
    }

    fn check(&self, calls: Calls<Self>, kept: &Path) -> Checked {
        check_calls(self, calls, kept)
    }
}
