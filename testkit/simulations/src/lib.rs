//! The key-value store on every replicated log, in virtual time.
//!
//! | part | purpose |
//! |---|---|
//! | [`sim`] | derives clients, operators and faults from a seed, and checks the client history |
//! | [`compare`] | compares the cost and availability of the logs |
//! | [`lab_tests`] | the tests of MIT's course on distributed systems |
//! | [`told`] | formats results as text and JSON |
//!
//! This is a separate crate so that changes to commands or servers do not recompile it.

pub mod compare;
pub mod lab_tests;
pub mod sim;
pub mod told;

use synod_engines as engines;
