//! The torture workload for the tunable store. Reuses the clients, with W = 2, and the checker of
//! its simulation.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use synod_check::regular::{self, Act, Unordered};
use synod_check::{Operation, Return};
use synod_harness::workload::{Calls, CheckedWorkload, History, Live, Outcome, Server, Workload};
use synod_kit::torture::{Checked, FINAL_CLIENT, Service, Verdict, check_calls};
use synod_sim::Rng;
use synod_store_client::{Answer, Client, Error, Level, View};
use synod_store_sim::{Asked, shown};

/// Timeout for the store to settle before a round, and for the final reads.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Number of calls after which a client moves to another key, so that later writes do not hide a
/// loss.
const CALLS_PER_KEY: u64 = 20;

/// The store for one round.
pub(crate) struct Store {
    prefix: String,
    /// Number of keys that a client uses at a time.
    keys: u64,
    /// The highest key that was used.
    highest: AtomicU64,
}

impl Store {
    pub(crate) fn new(prefix: String, keys: u64) -> Self {
        Self { prefix, keys, highest: 0.into() }
    }
}

fn connect(servers: &[Server]) -> Client {
    Client::new(servers.iter().filter_map(|server| server.http.clone()))
}

impl Workload for Store {
    type Call = Asked;
    type Answer = Answer;
    /// The simulation's client and its number of calls.
    type Client = (synod_store_sim::Client, u64);

    fn client(&self, number: u64) -> Self::Client {
        let mut client = synod_store_sim::Client::new(number as u32, self.prefix.clone());
        client.other.r = Level::ONE;
        (client, 0)
    }

    fn draw(&self, (client, calls): &mut Self::Client, rng: &mut Rng) -> Asked {
        *calls += 1;
        let key = *calls / CALLS_PER_KEY + rng.below(self.keys);
        self.highest.fetch_max(key, Relaxed);
        client.draw(key, rng)
    }

    fn ended(&self, (client, _): &mut Self::Client, (_, input): &Asked, outcome: &Outcome<Answer>) {
        if let Outcome::Done(answer) = outcome {
            client.answered(input.key, answer);
        }
    }

    fn is_read(&self, (_, input): &Asked) -> bool {
        !matches!(input.act, Act::Write { .. })
    }

    fn is_stored(&self, (_, input): &Asked, _: &Answer) -> bool {
        matches!(input.act, Act::Write { value: Some(_), .. })
    }
}

impl Live for Store {
    type Connection = Client;

    async fn connect(&self, servers: &[Server], client: u64) -> Result<Client, String> {
        Ok(if client == FINAL_CLIENT {
            connect(servers).within(SETTLE_TIMEOUT)
        } else {
            connect(servers)
        })
    }

    async fn call(&self, client: &Client, (call, _): &Asked) -> Outcome<Answer> {
        match client.call(call).await {
            Ok(answer) => Outcome::Done(answer),
            Err(Error::Unknown(why)) => Outcome::Unknown(why),
            Err(Error::Invalid(why) | Error::Unavailable(why)) => Outcome::NotDone(why),
        }
    }
}

impl CheckedWorkload for Store {
    type Model = Unordered;

    fn name(&self) -> Option<&'static str> {
        Some("siblings")
    }

    fn last(&self, (client, calls): &mut Self::Client) -> Option<Asked> {
        let key = std::mem::replace(calls, *calls + 1);
        (key <= self.highest.load(Relaxed)).then(|| client.last(key))
    }

    fn history(&self, calls: Calls<Self>) -> History<Self> {
        let recorded = |Operation { client, invoked, input: (_, input), returned }| {
            let returned = Option::map(returned, |Return { at, output }| Return {
                at,
                output: shown(&output),
            });
            Operation { client, invoked, input, returned }
        };
        calls.into_iter().map(recorded).collect()
    }

    fn examine(&self, history: &History<Self>) -> Result<(), String> {
        regular::check(history)
    }
}

impl Service for Store {
    async fn begin(&self, servers: &[Server]) -> Result<(), String> {
        let store = connect(servers).within(SETTLE_TIMEOUT);
        store.until(View::is_settled).await.map(drop).map_err(|error| error.to_string())
    }

    /// All data must have moved to the members, and all hints be handed off.
    async fn inspect(
        &self,
        servers: &[Server],
        _: &[Arc<Client>],
        within: Duration,
    ) -> Result<(), Verdict> {
        let is_healthy = |view: &View| view.is_settled() && view.ring.nodes.len() == servers.len();
        let store = connect(servers).within(within);
        store.until(is_healthy).await.map(drop).map_err(|error| Verdict::Stalled(error.to_string()))
    }

    fn final_call(&self, client: &mut Self::Client) -> Option<Asked> {
        self.last(client)
    }

    fn check(&self, calls: Calls<Self>, kept: &Path) -> Checked {
        check_calls(self, calls, kept)
    }

    async fn clean(&self, store: &Client) {
        for key in 0..=self.highest.load(Relaxed) {
            if store
                .within(Duration::from_secs(5))
                .delete(format!("{}{key}", self.prefix))
                .await
                .is_err()
            {
                return;
            }
        }
    }
}
