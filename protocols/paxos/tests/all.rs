//! All tests of Basic Paxos and Multi-Paxos, in one program.

mod basic;
mod frozen;
mod multi;
mod scripts;
