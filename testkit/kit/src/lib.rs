//! A service's entries for the test tools, and the tools that work on real processes.
//!
//! | part | purpose |
//! |---|---|
//! | [`Kit`] | the entries of one service |
//! | [`mod@command`] | subcommands with their own flags, and shared helpers |
//! | [`torture`] | fault injection |
//! | [`mod@bench`] | benchmarks |
//!
//! Workloads and simulations are in [`synod_harness`].

pub mod bench;
pub mod command;
pub mod torture;

use synod_check::foreign::Foreign;
use synod_harness::sim;
use synod_lab::Spec;

use command::Command;

/// An entry with its position in `--help` or in a menu. Lower positions come first, and entries
/// with equal positions keep the order of their registration.
pub type Listed<T> = (u16, T);

/// The entries of one service. Declare it as a `static`: the simulations in a `const` would be
/// compiled again in each crate that uses it.
pub struct Kit {
    /// The subjects of `synod sim run`, `synod sim canaries` and `synod swarm`.
    pub simulations: &'static [Listed<&'static [sim::Subject]>],
    /// Further subcommands of `synod sim`.
    pub sim_commands: &'static [Listed<Command>],
    /// The subjects of `synod torture`. The first of all services is the default.
    pub tortures: &'static [Listed<&'static torture::Subject>],
    /// The subcommands of `synod bench`.
    pub benchmarks: &'static [Listed<Command>],
    /// The systems of `synod lab`.
    pub lab: &'static [Listed<&'static Spec>],
    /// The models of `synod check`.
    pub models: &'static [Foreign],
}

impl Kit {
    pub const EMPTY: Self = Self {
        simulations: &[],
        sim_commands: &[],
        tortures: &[],
        benchmarks: &[],
        lab: &[],
        models: &[],
    };
}
