//! Measures SWIM's crash detection time and false-positive rate with the default configuration.

use std::collections::BTreeSet;
use std::f64::consts::E;
use std::time::Duration;

use serde::Serialize;
use synod_detector::{Config, Event, Health, Swim};
use synod_engine::{
    Effect, Engine, Invariants, NodeId, Random, Sometimes, Stepped, Violation, Without,
};
use synod_sim::{Mix, Odds, Plan, Sim, Transport};

/// The size of the group.
pub const MEMBERS: u64 = 32;

/// In a large group some node probes a given member in a period with probability 1 - 1/e.
pub const EXPECTED_PERIODS: f64 = E / (E - 1.0);

const PERIOD: Duration = Duration::from_millis(200);
const DETECTION_TIMEOUT: Duration = Duration::from_secs(60);

type Group = Sim<Swim<Without>, (), Accusations, ()>;

/// Means over many crashes, in periods after the crash.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Detection {
    /// The 1-based period in which the first failing probe is sent. SWIM's analysis counts this.
    pub first_detection: f64,
    /// Time until that probe times out. Longer, because the members' periods do not begin at the
    /// crash.
    pub first_suspicion: f64,
    /// Time until every member has declared the crashed member dead.
    pub dead_everywhere: f64,
}

impl Detection {
    /// Crashes one member after the other, and restarts it when all have noticed.
    pub fn measure(crashes: u32) -> Self {
        let (mut group, mut random, mut mean) = (group(3), Random::new(0), Self::default());
        for _ in 0..crashes {
            group.run_for(random.duration(PERIOD, 2 * PERIOD));
            let victim = NodeId(random.between(1, MEMBERS));
            let (crashed, before) = (group.now(), group.invariants().suspicions.len());
            let periods = |group: &Group| (group.now() - crashed).div_duration_f64(PERIOD);
            group.crash(victim);
            assert!(
                group.run_until(DETECTION_TIMEOUT, |group| group.invariants().suspicions.len()
                    > before)
            );
            // A probe fails exactly one period after it was sent.
            mean.first_detection += periods(&group).floor().max(1.0) / f64::from(crashes);
            mean.first_suspicion += periods(&group) / f64::from(crashes);
            wait_for_all(&mut group, |swim| swim.health(victim) == Some(Health::Dead));
            mean.dead_everywhere += periods(&group) / f64::from(crashes);
            group.restart(victim);
            wait_for_all(&mut group, sees_everybody);
        }
        mean
    }

    /// Whether the first detection is within 5 % of [`EXPECTED_PERIODS`].
    pub fn agrees(&self) -> bool {
        (self.first_detection / EXPECTED_PERIODS - 1.0).abs() <= 0.05
    }
}

/// False accusations in a group without failures. An accusation that spreads to many members counts
/// once.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct FalseAlarms {
    /// The share of all datagrams that is lost.
    pub loss_percent: u32,
    /// SWIM's k.
    pub relays: usize,
    /// Members times periods.
    pub member_periods: u64,
    /// Number of times that a member was suspected.
    pub suspicions: usize,
    /// Number of times that a member was declared dead.
    pub deaths: usize,
}

impl FalseAlarms {
    /// Runs the group for `periods` periods.
    pub fn measure(loss_percent: u32, relays: usize, periods: u32) -> Self {
        let (mut group, ppm) = (group(relays), loss_percent * 10_000);
        group.remix(&Mix {
            loss: Odds { runs_ppm: 1_000_000, low_ppm: ppm, high_ppm: ppm },
            ..Mix::CALM
        });
        group.run_for(periods * PERIOD);
        let Accusations { suspicions, deaths } = group.invariants();
        let member_periods = MEMBERS * u64::from(periods);
        Self {
            loss_percent,
            relays,
            member_periods,
            suspicions: suspicions.len(),
            deaths: deaths.len(),
        }
    }
}

/// The accusations seen, keyed by member and incarnation.
#[derive(Default)]
struct Accusations {
    suspicions: BTreeSet<(NodeId, u64)>,
    deaths: BTreeSet<(NodeId, u64)>,
}

impl Invariants<Swim<Without>> for Accusations {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Swim<Without>>,
        _: &mut Sometimes,
    ) -> Result<(), Violation> {
        for effect in step.effects {
            let Effect::Emit { event: Event::Changed(member), .. } = effect else { continue };
            let accused = match member.health {
                Health::Suspect => &mut self.suspicions,
                Health::Dead => &mut self.deaths,
                Health::Alive | Health::Left => continue,
            };
            accused.insert((member.node, member.incarnation));
        }
        Ok(())
    }
}

fn group(relays: usize) -> Group {
    let period_ms = PERIOD.as_millis() as u64;
    let config = |node| Config {
        period_ms,
        relays,
        ..Config::with_rules(node, [1, 2].map(NodeId), Without::default())
    };
    let engines = (1..=MEMBERS).map(NodeId).map(|node| (node, config(node)));
    let plan = Plan { mix: Mix::CALM, transport: Transport::Datagrams, ..Plan::default() };
    let mut group = Sim::new(plan, engines, (), Accusations::default(), ());
    wait_for_all(&mut group, sees_everybody);
    group
}

fn sees_everybody(swim: &Swim<Without>) -> bool {
    swim.view().alive as u64 == MEMBERS - 1
}

fn wait_for_all(group: &mut Group, is_done: impl Fn(&Swim<Without>) -> bool) {
    let behind = group.still_missing(DETECTION_TIMEOUT, |group| {
        Some(group.engines().find(|(_, swim)| !is_done(swim))?.0.to_string())
    });
    assert_eq!(behind, None, "a group without faults converges");
}
