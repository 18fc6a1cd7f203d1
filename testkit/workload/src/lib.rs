//! What the workbench must know of a service.
//!
//! | trait | what it says | who asks |
//! |---|---|---|
//! | [`Workload`] | what clients ask next | all |
//! | [`Judged`] | what a correct service answers, as a [model](synod_check::Model) | simulator, torture |
//! | [`Live`] | how a call is made over a socket | torture, benchmarks |
//!
//! A call is data: the same one is drawn for the simulator and for real servers, recorded, and judged. How it is made
//! in the simulator is said where that is. [`registers`] draws the calls of key-value stores, [`queue`] those of the work queue.
//!
//! A service that nodes serve as JSON is live by its name ([`http`]); one of many objects brings one of them as its model
//! ([`objects`]). With a line in [`MODELS`], `synod check` judges its histories, too.

use std::fmt::{Debug, Display};
use std::future::Future;

use serde::Serialize;
use synod_check::foreign::Foreign;
use synod_check::{Model, Operation};
use synod_sim::Dice;

pub mod http;
pub mod objects;
pub mod queue;
pub mod registers;

/// The models of services, by the names that their histories bear.
pub const MODELS: &[Foreign] = &[Foreign::new::<objects::Objects<synod_queue::Model>>(
    "tasks",
    "tasks of a work queue: pushed, offered, held, done, over, gone",
)];

/// How a call ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<A> {
    /// It took effect, with this answer.
    Done(A),
    /// It did not take effect and never will, for this reason.
    NotDone(String),
    /// It may have taken effect, or may yet, or never.
    Unknown(String),
}

/// What the clients of a service ask.
pub trait Workload: Send + Sync + 'static {
    /// What is asked.
    type Call: Clone + Debug + Send + Sync;
    /// What is answered.
    type Answer: Clone + Debug + Send + Sync;
    /// What a client keeps in mind from call to call: what it read last, which task it works on.
    type Client: Send;

    /// A client that has asked nothing yet. No other has its number.
    fn client(&self, number: u64) -> Self::Client;

    /// What this client asks next. Whatever it would have remembered is unique, so that answers tell who wrote what.
    fn draw(&self, client: &mut Self::Client, dice: &mut Dice) -> Self::Call;

    /// How the last call of this client ended.
    fn ended(&self, client: &mut Self::Client, call: &Self::Call, outcome: &Outcome<Self::Answer>) {
        let _ = (client, call, outcome);
    }

    /// Whether the call changes nothing, whatever is answered.
    fn is_read(&self, call: &Self::Call) -> bool;

    /// What calls like this one are told as by benchmarks.
    fn kind(&self, call: &Self::Call) -> &'static str {
        if self.is_read(call) { "reads" } else { "writes" }
    }

    /// Whether the call is done once, however often it is made.
    fn may_repeat(&self, call: &Self::Call) -> bool {
        self.is_read(call)
    }
}

/// What is asked in the words of a model.
pub type Input<W> = <<W as Judged>::Model as Model>::Input;
/// What is answered in the words of a model.
pub type Output<W> = <<W as Judged>::Model as Model>::Output;
/// All calls of all clients, as they were made.
pub type Calls<W> = Vec<Operation<<W as Workload>::Call, <W as Workload>::Answer>>;
/// What is evidence of them.
pub type History<W> = Vec<Operation<Input<W>, Output<W>>>;

/// A service whose answers can be judged.
pub trait Judged: Workload {
    /// What it would be if calls were made one after the other.
    type Model: Default
        + Model<Input: Clone + Display + Serialize + Send, Output: Clone + Display + Serialize + Send>;

    /// What its histories are called in files; `None` for those of key-value stores.
    fn name(&self) -> Option<&'static str> {
        None
    }

    /// What one more client asks once nothing is broken any more, so that all that was acknowledged shows; `None`
    /// when it has seen everything.
    fn last(&self, client: &mut Self::Client) -> Option<Self::Call>;

    /// The calls in the words of the model. What is no evidence is left out: reads without an answer, for one.
    fn history(&self, calls: Calls<Self>) -> History<Self>;

    /// What else must be true of a history that the model explains.
    ///
    /// # Errors
    /// What is not, in words.
    fn examine(&self, history: &History<Self>) -> Result<(), String> {
        let _ = history;
        Ok(())
    }
}

/// Where the clients of a node's services find it, `host:port`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// Those of the store.
    pub client: String,
    /// Those of services that speak HTTP, if that is known.
    pub http: Option<String>,
}

/// A service whose servers can be called.
pub trait Live: Workload {
    /// How a client is connected.
    type Connection: Send + Sync + 'static;

    /// Connects the client of this number to these servers, the first one first.
    fn connect(
        &self,
        servers: &[Server],
        client: u64,
    ) -> impl Future<Output = Result<Self::Connection, String>> + Send;

    /// Makes a call.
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
