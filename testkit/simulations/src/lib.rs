//! The key-value store on every replicated log, in virtual time.
//!
//! | part | purpose |
//! |---|---|
//! | [`sim`] | derives clients, operators and faults from a seed, and checks the client history |
//! | [`compare`] | compares the cost and availability of the logs |
//! | [`lab_tests`] | the tests of MIT's course on distributed systems |
//! | [`report`] | formats results as text and JSON |
//!
//! This is a separate crate so that changes to commands or servers do not recompile it.

pub mod compare;
pub mod lab_tests;
pub mod report;
pub mod sim;

/// The former name of [`report`].
#[deprecated(note = "renamed to `report`")]
pub mod told {
    pub use crate::report::*;
    pub use crate::report::{
        Program as Teller, bug_as_json as canary_as_json, bug_as_row as canary_as_row,
    };
}

use synod_engines as engines;
