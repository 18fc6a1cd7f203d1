//! All tests of ordered multicast, in one program.

mod parity;
mod policies;
mod regressions;
mod simulation;
mod splits;
mod table;
