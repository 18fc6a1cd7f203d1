//! All tests of the detector, in one program.

mod paper;
mod scenarios;
mod simulation;
mod slow_member;
