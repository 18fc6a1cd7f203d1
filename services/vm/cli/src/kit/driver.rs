//! The faults and defaults of `synod torture`, and the setup of each round.

use std::path::Path;

use synod_kit::torture::Kind::{Kill, Lead, Stop};
use synod_kit::torture::{Driver, Error, NextRound, Outcome, Pending, Result, Subject};

use super::torture::{Vm, check_engine};

pub(super) static TORTURE: Subject = Subject {
    runs_on_nodes: false,
    can_attach: false,
    faults: &[Kill, Stop, Lead],
    clients: 4,
    has_keys: false,
    ..Subject::new("vm", "The virtual machine; needs a build with its engine", || Box::new(Run))
};

struct Run;

impl Driver for Run {
    fn check_program<'a>(&'a self, executable: &'a Path) -> Pending<'a, Result<()>> {
        let refuse = |why| Error::usage(format!("torture vm cannot run: {why}"));
        Box::pin(async move { check_engine(executable).await.map_err(refuse) })
    }

    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        Box::pin(async move { round.run(Vm::new(round.new_dir("vm")?)).await })
    }
}
