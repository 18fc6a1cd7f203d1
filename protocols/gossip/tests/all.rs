//! All tests of gossip, in one program.

mod anti_entropy;
mod paper;
mod simulation;
mod slow_member;
mod tables;
mod tree;
