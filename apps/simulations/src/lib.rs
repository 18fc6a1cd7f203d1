//! Deprecated: the harness is now `synod-harness`, and each service declares its own simulations.
//!
//! The types here bind the harness to the services that this package had. The package is not in
//! `compat/`, because the library of `synod` re-exports its modules.

pub mod report;
pub mod sim;

pub use synod_harness::compare;

/// The lab tests of MIT's course on distributed systems.
pub mod lab_tests {
    use synod_engines::EngineName;
    pub use synod_kv_sim::lab_tests::*;

    use crate::sim::Injected;

    /// A run of a scenario.
    #[derive(Clone, Copy, Debug)]
    pub struct Setting {
        /// The replicated log.
        pub engine: EngineName,
        /// The injected bug, if any.
        pub injected: Injected,
        /// Determines the run.
        pub seed: u64,
        /// Whether to record a trace.
        pub trace: bool,
    }

    impl From<Setting> for synod_kv_sim::lab_tests::Setting {
        fn from(Setting { engine, injected, seed, trace }: Setting) -> Self {
            Self { engine, injected: injected.current(), seed, trace }
        }
    }
}

/// The former name of [`report`].
#[deprecated(note = "renamed to `report`")]
pub mod told {
    pub use crate::report::*;
    pub use crate::report::{
        Program as Teller, bug_as_json as canary_as_json, bug_as_row as canary_as_row,
    };
}
