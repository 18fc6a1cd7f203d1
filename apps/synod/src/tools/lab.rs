//! `synod lab`. The commands are in `synod-lab-cli`; this program adds the runs of `swarm` and `explore`.

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::outln;
use synod_harness::sim::{lab_spec, open_in_lab};
use synod_lab::Spec;
pub(crate) use synod_lab_cli::LabArgs;
use synod_lab_cli::{Exit as LabExit, Host};
use synod_trials::models::MODELS;

use super::kits::{self, SUBJECTS};

pub(crate) async fn run(args: LabArgs) -> Result<Exit> {
    let host = Host { systems, print: |line| outln!("{line}") };
    let result = synod_lab_cli::run(args, host).await;
    result.map(exit).map_err(|failure| Failure::new(exit(failure.exit), failure.message))
}

fn exit(exit: LabExit) -> Exit {
    match exit {
        LabExit::Done => Exit::Done,
        LabExit::No => Exit::No,
        LabExit::Usage => Exit::Usage,
        LabExit::NotDone => Exit::NotDone,
        LabExit::Fatal => Exit::Fatal,
        LabExit::Violation => Exit::Violation,
        LabExit::Stalled => Exit::Stalled,
        LabExit::Crash => Exit::Crash,
        LabExit::Undecided => Exit::Undecided,
        LabExit::Parted => Exit::Parted,
    }
}

/// The lab's systems, followed by the entries that open runs of `swarm` and `explore`.
fn systems() -> Vec<Spec> {
    let listed = synod_lab_systems::with_services(&kits::listed(|kit| kit.lab));
    let swarms =
        SUBJECTS.iter().map(|subject| lab_spec(*subject, |setup| open_in_lab(setup, &SUBJECTS)));
    let runs = swarms.chain(MODELS.map(|model| model.spec()));
    // The logs have the same invariants in all three tools.
    let described = runs.map(|run| match listed.iter().find(|spec| spec.name == run.name) {
        Some(log) if run.picture == "log" => {
            Spec { title: log.title, invariants: log.invariants, ..run }
        }
        _ => run,
    });
    listed.iter().copied().chain(described).collect()
}
