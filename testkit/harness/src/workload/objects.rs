//! A generic model for services of many independent objects, such as tasks, locks or jobs. A
//! service defines the transitions of one object, and which step of which object each response
//! proves.

use std::fmt::{self, Debug, Display};
use std::hash::Hash;
use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_check::{Model, Operation, Return};

/// The sequential specification of one object. Its initial state is `Default`.
pub trait Object: Clone + Default + PartialEq + Hash + Debug + Send + 'static {
    /// A transition of the object.
    type Step: Clone + Debug + Serialize + DeserializeOwned + Send + Sync + 'static;

    /// Returns the object after `step`, or `None` if a correct service would not take that step.
    fn after(&self, step: &Self::Step) -> Option<Self>;
}

/// The model of a service of such objects.
pub struct Objects<T>(PhantomData<fn() -> T>);

/// A step of one object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Input<S> {
    /// The object's key.
    pub key: String,
    /// The step that the object took.
    pub step: S,
}

/// Confirmation that a step happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Output {
    /// The step happened between the invocation and the response.
    Happened,
}

/// Creates an operation for a step that happened during `call`. If the call has no response, the
/// step's outcome is unknown.
pub fn proven<C, A, S>(call: &Operation<C, A>, key: &str, step: S) -> Operation<Input<S>, Output> {
    let Operation { client, invoked, .. } = *call;
    let input = Input { key: key.to_owned(), step };
    let returned = call.returned.as_ref();
    let returned = returned.map(|returned| Return { at: returned.at, output: Output::Happened });
    Operation { client, invoked, input, returned }
}

impl<T> Default for Objects<T> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Object> Model for Objects<T> {
    type Input = Input<T::Step>;
    type Output = Output;
    type State = T;
    type Key = String;

    fn key(&self, input: &Self::Input) -> String {
        input.key.clone()
    }

    fn initial(&self) -> T {
        T::default()
    }

    fn step(&self, state: &T, input: &Self::Input, _: Option<&Output>) -> Option<T> {
        state.after(&input.step)
    }
}

impl<S: Debug> Display for Input<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:?}", self.key, self.step)
    }
}

impl Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("happened")
    }
}
