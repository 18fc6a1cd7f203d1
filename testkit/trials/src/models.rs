//! Small clusters of each protocol, to be [explored](synod_explore). A model defines the user
//! requests, the default fault budgets, and the state that must be reached once faults stop.
//!
//! Read on: [`Model`], [`MODELS`], `logs.rs`, `elections.rs`. [`History`] is a run of a model as
//! text.

mod basic_paxos;
mod elections;
mod fle;
mod history;
mod lab;
mod logs;
mod model;
mod outcome;

pub use history::{History, Mistake, leaders};
pub use model::{MODELS, Model, Size};
pub use outcome::Outcome;
