//! All tests of the checkers, in one program. [`operations`] builds histories. [`brute`] and
//! [`oracles`] check small ones by exhaustive search.

mod brute;
mod drawing;
mod files;
mod histories;
mod isolation;
mod jepsen;
mod models;
mod multicast;
mod operations;
mod oracle;
mod oracles;
mod recorded;
mod vacuous;
mod watch;
mod weaker;
