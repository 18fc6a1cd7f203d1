//! All tests of ordered multicast, in one program.

mod cluster;
mod parity;
mod policies;
mod regressions;
mod simulation;
mod slow_member;
mod splits;
