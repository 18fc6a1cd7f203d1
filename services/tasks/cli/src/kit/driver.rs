//! The faults and defaults of `synod torture`, and the setup of each round.

use synod_kit::torture::Kind::{
    Agent, Errors, Hang, Kill, Lead, Partition, Restart, Slow, Stop, Task, Torn,
};
use synod_kit::torture::{Driver, NextRound, Outcome, Pending, Result, Subject};

use super::torture::Tasks;

pub(super) static TORTURE: Subject = Subject {
    // The checker observes local processes.
    can_attach: false,
    // Removing or replacing a node ends its tasks or runs them twice, by design.
    faults: &[Kill, Stop, Partition, Slow, Torn, Restart, Lead, Agent, Task, Hang, Errors],
    clients: 4,
    rate: Some(5),
    has_keys: false,
    ..Subject::new("tasks", "The cluster manager", || Box::new(Run))
};

struct Run;

impl Driver for Run {
    fn round<'a>(&self, round: &'a NextRound<'a>) -> Pending<'a, Result<Outcome>> {
        Box::pin(async move {
            let program = round.new_dir("tasks")?;
            round.run(Tasks::new(round.name.clone(), &program.dir)).await
        })
    }
}
