//! A model for services of many objects that are judged each by itself: tasks, locks, jobs. A service says what one
//! object comes to, and which step of which object each answer proves; the rest is the same for all.

use std::fmt::{self, Debug, Display};
use std::hash::Hash;
use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synod_check::{Model, Operation, Return};

/// One object of a service, as it would be if everything happened one after the other. It begins as the default.
pub trait Object: Clone + Default + PartialEq + Hash + Debug + Send + 'static {
    /// What can happen to it.
    type Step: Clone + Debug + Serialize + DeserializeOwned + Send + Sync + 'static;

    /// The object after this; `None` if a correct service would not do that.
    fn after(&self, step: &Self::Step) -> Option<Self>;
}

/// The model of a service of such objects.
pub struct Objects<T>(PhantomData<fn() -> T>);

/// A step of one object.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Input<S> {
    /// Which object.
    pub key: String,
    /// What happened to it.
    pub step: S,
}

/// That it surely happened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Output {
    /// Between question and answer.
    Happened,
}

/// A step that happened while this call was made; or may have, or may yet, if the call was not answered.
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
