//! All tests of ZAB, in one program. They share the harnesses [`cluster`], for several nodes
//! stepped by hand, and [`driver`], for one node.

mod cluster;
mod driver;
mod frozen;
mod paper;
mod regressions;
mod scripts;
mod simulation;
mod words;
