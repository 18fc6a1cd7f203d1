//! Basic Paxos: the paper, sentence by sentence; duels and ways of learning in virtual time; the
//! simulator with every fault.

mod duel;
mod harness;
mod invariants;
mod learning;
mod paper;
mod simulation;
mod words;
