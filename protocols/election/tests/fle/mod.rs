//! Tests of Fast Leader Election: conformance with ZooKeeper, message counts, and safety and
//! liveness under faults.

mod behaviour;
mod counts;
mod folds;
mod harness;
mod non_voters;
mod simulation;
