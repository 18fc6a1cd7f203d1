//! The traits through which the test tools drive and check a service.
//!
//! | trait | defines | used by |
//! |---|---|---|
//! | [`Workload`] | the next call of each client | all |
//! | [`CheckedWorkload`] | the correct responses, as a [model](synod_check::Model) | simulator, torture |
//! | [`Live`] | how to make a call over a socket | torture, benchmarks |
//!
//! A call is data, so the same call can be generated, recorded and checked for the simulator and
//! for real servers. Each simulation defines how it executes calls. [`registers`] generates the
//! calls of key-value stores.
//!
//! A service that nodes serve as JSON only needs to supply its name to be `Live` ([`http`]). A
//! service of many independent objects only needs the model of one object ([`objects`]).

use std::fmt::{Debug, Display};
use std::future::Future;

use serde::Serialize;
use synod_check::{Model, Operation};
use synod_sim::Rng;

pub mod http;
pub mod objects;
pub mod registers;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<A> {
    /// The call took effect, with this response.
    Done(A),
    /// The call did not take effect and never will, for this reason.
    NotDone(String),
    /// The call may have taken effect, may do so later, or may never.
    Unknown(String),
}

/// Generates the calls of a service's clients.
pub trait Workload: Send + Sync + 'static {
    /// A request.
    type Call: Clone + Debug + Send + Sync;
    /// A response.
    type Answer: Clone + Debug + Send + Sync;
    /// The state of a client between calls, such as its last read or its current task.
    type Client: Send;

    /// Creates the initial state of a client. `number` must be unique.
    fn client(&self, number: u64) -> Self::Client;

    /// Generates the client's next call. Written values are unique, so that responses identify the
    /// writes.
    fn draw(&self, client: &mut Self::Client, rng: &mut Rng) -> Self::Call;

    /// Updates the client with the outcome of its last call.
    fn ended(&self, client: &mut Self::Client, call: &Self::Call, outcome: &Outcome<Self::Answer>) {
        let _ = (client, call, outcome);
    }

    /// Whether the call is read-only, whatever the response.
    fn is_read(&self, call: &Self::Call) -> bool;

    /// Whether this response acknowledges that new data was stored. A swarm or a round of torture
    /// passes only with such responses. The default suits a service whose writes cannot be declined;
    /// others exclude answers such as "full", "not found" and "comparison failed".
    fn is_stored(&self, call: &Self::Call, answer: &Self::Answer) -> bool {
        let _ = answer;
        !self.is_read(call)
    }

    /// The label under which benchmarks report this call.
    fn kind(&self, call: &Self::Call) -> &'static str {
        if self.is_read(call) { "reads" } else { "writes" }
    }

    /// Whether the call is safe to retry, because it takes effect at most once.
    fn may_repeat(&self, call: &Self::Call) -> bool {
        self.is_read(call)
    }
}

pub type Input<W> = <<W as CheckedWorkload>::Model as Model>::Input;
pub type Output<W> = <<W as CheckedWorkload>::Model as Model>::Output;
/// All calls of all clients, as they were made.
pub type Calls<W> = Vec<Operation<<W as Workload>::Call, <W as Workload>::Answer>>;
/// The calls converted to operations of the model.
pub type History<W> = Vec<Operation<Input<W>, Output<W>>>;

/// A workload whose responses can be checked against a model.
pub trait CheckedWorkload: Workload {
    /// The sequential specification of the service.
    type Model: Default
        + Model<Input: Clone + Display + Serialize + Send, Output: Clone + Display + Serialize + Send>;

    /// The model name in history files. `None` for key-value stores.
    fn name(&self) -> Option<&'static str> {
        None
    }

    /// Generates the next call of a final client, which runs after all faults are healed and
    /// observes every acknowledged write. Returns `None` when that client is done.
    fn last(&self, client: &mut Self::Client) -> Option<Self::Call>;

    /// Converts the calls to operations of the model. Omits those that prove nothing, such as
    /// unanswered reads.
    fn history(&self, calls: Calls<Self>) -> History<Self>;

    /// Runs additional checks on a history that satisfies the model.
    fn examine(&self, history: &History<Self>) -> Result<(), String> {
        let _ = history;
        Ok(())
    }
}

/// The addresses of a node's services, as `host:port`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// The address of the node's own client protocol.
    pub client: String,
    /// The address of the HTTP services, if known.
    pub http: Option<String>,
}

/// A service whose servers can be called.
pub trait Live: Workload {
    /// A client's connection to the servers.
    type Connection: Send + Sync + 'static;

    /// Connects the client with this number to `servers`, trying them in order.
    fn connect(
        &self,
        servers: &[Server],
        client: u64,
    ) -> impl Future<Output = Result<Self::Connection, String>> + Send;

    fn call(
        &self,
        connection: &Self::Connection,
        call: &Self::Call,
    ) -> impl Future<Output = Outcome<Self::Answer>> + Send;

    /// Ends a connection. Nothing that was called takes effect afterwards.
    fn close(&self, connection: Self::Connection) -> impl Future<Output = ()> + Send {
        async move { drop(connection) }
    }
}
