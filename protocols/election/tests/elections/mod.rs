//! Tests of the standalone elections: step-by-step behaviour, message counts, safety and liveness
//! under faults, and cases with two leaders.

mod harness;
mod prints;
mod swarm;
mod times;
mod words;

mod bully {
    mod behaviour;
    mod counts;
    mod simulation;
}

mod failover {
    pub(crate) mod behaviour;
    mod counts;
    mod epochs;
    mod folds;
    mod operator;
    mod simulation;
}

mod maximum {
    mod behaviour;
    mod counts;
    mod simulation;
}

mod ring {
    mod behaviour;
    mod counts;
    mod simulation;
}
