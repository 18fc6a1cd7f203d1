//! The wall clocks of the master nodes, and their steps.

use synod_engine::{NodeId, Violation};
use synod_tasks_core::{Cluster, DutyInput, MasterClocks, Reading};

use crate::Simulation;
use crate::checker::require;
use crate::world::{FIRST_MASTER, Host};

/// The errors of a clock in random runs: none, less than a correction, and a day.
const ERRORS_MS: [u64; 3] = [0, 600_000, 86_400_000];
/// The longest time for which a schedule with wildcards may wait for a clock that was set back.
pub(crate) const MAX_PAUSE_MS: u64 = 60_000;

#[derive(Default)]
pub(crate) struct WallClock {
    ahead_ms: u64,
    /// The value of `ahead_ms` when the node's master started.
    pub(crate) master_ahead_ms: u64,
    pub(crate) masters: MasterClocks,
}

impl Host<'_, '_> {
    pub(crate) fn clock(&mut self) -> &mut WallClock {
        self.world.clocks.entry(self.context.node()).or_default()
    }

    pub(crate) fn read_clocks(&mut self) -> Reading {
        let steady_ms = self.now_ms();
        Reading { wall_ms: steady_ms + self.clock().ahead_ms, steady_ms }
    }

    pub(crate) fn step_clock_at_random(&mut self) {
        if self.chance(1) {
            let ahead_ms = ERRORS_MS[self.context.rng().below(ERRORS_MS.len() as u64) as usize];
            if std::mem::replace(&mut self.clock().ahead_ms, ahead_ms) > ahead_ms {
                self.context.reached("a wall clock stepped back");
            }
        }
    }

    pub(crate) fn start_inputs(&mut self) -> [DutyInput; 2] {
        // A counter keeps incarnations distinct when a shrunk run draws only zeros.
        let (incarnation, now) = (self.world.new_id(), self.read_clocks());
        let clock = self.clock();
        clock.master_ahead_ms = clock.ahead_ms;
        clock.masters.start(incarnation, now)
    }
}

impl Simulation {
    /// Sets the wall clock of the master's node this far ahead of the true time.
    pub fn set_clock_ahead(&mut self, ahead_ms: u64) {
        self.world_mut().clocks.entry(NodeId(FIRST_MASTER)).or_default().ahead_ms = ahead_ms;
        self.change_nodes(|_| {});
    }

    /// Like [`change_master`](Self::change_master), to a node that knows nothing of the earlier clock.
    pub fn change_master_with_clock_ahead(&mut self, ahead_ms: u64) {
        self.on(NodeId(FIRST_MASTER), move |host| {
            *host.clock() = WallClock { ahead_ms, ..WallClock::default() };
            host.become_leader();
        });
    }

    pub(crate) fn correct_clocks(&mut self) {
        for clock in self.world_mut().clocks.values_mut() {
            clock.ahead_ms = 0;
        }
    }
}

/// Checks that no schedule with wildcards waits for a time that only a wrong clock has shown.
pub(crate) fn check_schedules(view: &Cluster) -> Result<(), Violation> {
    let apps = view.registry.apps.values();
    let with_wildcards = apps.filter(|app| {
        app.options().schedule.as_ref().is_some_and(|schedule| !schedule.has_fixed_times())
    });
    for runs in with_wildcards.filter_map(|app| app.runs()) {
        let goes_on = runs.handled_ms <= view.now_ms + MAX_PAUSE_MS;
        require(goes_on, "a schedule goes on after a step of the clock", runs)?;
    }
    Ok(())
}
