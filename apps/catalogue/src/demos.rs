//! The demos: their names, and the programs that `cargo demo` builds for them.

use crate::{NameError, SYSTEMS, System, resolve};

/// A program that `cargo demo` builds. Each has all of the one before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Build {
    /// The key-value store, and the protocols that need no cluster.
    Protocols,
    /// Every service too.
    Services,
    /// The WebAssembly engine too.
    Vm,
}

impl Build {
    pub fn name(self) -> &'static str {
        match self {
            Self::Protocols => "protocols",
            Self::Services => "services",
            Self::Vm => "vm",
        }
    }

    /// The program's features in the package `synod`.
    pub fn features(self) -> &'static str {
        match self {
            Self::Protocols => "demo",
            Self::Services => "trial,demo",
            Self::Vm => "vm,trial,demo",
        }
    }
}

/// The system whose demo `typed` names.
pub fn find_demo(typed: &str) -> Result<&'static System, NameError> {
    let names = Vec::from_iter(SYSTEMS.iter().map(|system| system.name));
    let name = resolve(typed, &names, |system| Some(system.name))?;
    Ok(SYSTEMS.iter().find(|system| system.name == name).expect("the names come from the rows"))
}

pub fn demo_list(command: &str) -> String {
    let rows = SYSTEMS.iter().map(|system| format!("  {:17}{}\n", system.name, system.title));
    format!(
        "`{command} NAME` runs a system on real processes, injects a fault, and checks the answer.\n\n\
         {}  {:17}All of them, with a table of verdicts\n\n\
         --step waits for Enter between the steps. --keep leaves the processes running.",
        String::from_iter(rows),
        "all",
    )
}
