//! The key-value store on every replicated log, in virtual time.
//!
//! | part | what it does |
//! |---|---|
//! | [`sim`] | draws clients, operators and faults from a seed, and judges what clients saw |
//! | [`compare`] | the logs side by side: what each costs, and how it fares |
//! | [`lab_tests`] | the tests of MIT's course on distributed systems |
//! | [`told`] | what runs came to, for people and programs |
//!
//! It is a crate of its own so that who changes a command or a server need not compile it again.

pub mod compare;
pub mod lab_tests;
pub mod sim;
pub mod told;

use synod_engines as engines;
