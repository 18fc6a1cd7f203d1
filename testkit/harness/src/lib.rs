//! Workloads of any service, and seeded simulations of them in virtual time.
//!
//! | part | purpose |
//! |---|---|
//! | [`workload`] | the traits through which all test tools drive and check a service |
//! | [`sim`] | derives clients, operators and faults from a seed, and checks the client history |
//! | [`compare`] | compares the cost and availability of the replicated logs |
//! | [`report`] | formats results as text and JSON |
//!
//! The tools for real processes are in `synod-kit`, so that changes to commands or servers do not
//! recompile the simulations.

pub mod compare;
pub mod report;
pub mod sim;
pub mod workload;
