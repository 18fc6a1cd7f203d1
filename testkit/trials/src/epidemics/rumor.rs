//! Spreads one rumor among 1000 sites, as in the paper.
//!
//! Rounds are aligned and messages take a twentieth of a round, so that a round is a cycle of the
//! paper.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use synod_engine::{
    Effect, Engine, Invariants, NodeId, Sometimes, Stepped, Token, Violation, Without,
};
use synod_gossip::{Config, Direction, Event, Gossip, Judgement, Message, Request, Sanity, Stop};
use synod_sim::{Mix, Plan, Sim, Span, Transport, Verdict};

const SITES: u64 = 1000;
const CYCLE: Duration = Duration::from_millis(1000);

/// Every message arrives, after all sites have begun their cycle and long before they end it.
const CYCLES: Mix =
    Mix { name: "cycles", delay: Span::millis(50, 60), jitter: Span::NONE, ..Mix::CALM };

/// The measured spread of one rumor.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Epidemic {
    /// s: the share of sites that never received the rumor.
    pub residue: f64,
    /// m: the number of times that the rumor was sent, per site.
    pub traffic: f64,
    /// The mean cycle of arrival.
    pub average: f64,
    /// The cycle of the last arrival.
    pub last: f64,
}

/// Counts the rumors sent and received, and checks the invariants.
struct Traffic {
    sanity: Sanity,
    sent: usize,
    received: usize,
}

impl Invariants<Gossip<Without>> for Traffic {
    fn stepped(
        &mut self,
        step: &Stepped<'_, Gossip<Without>>,
        sometimes: &mut Sometimes,
    ) -> Result<(), Violation> {
        for effect in step.effects {
            match effect {
                Effect::Send {
                    message: Message::Call { rumors, .. } | Message::Answer { rumors },
                    ..
                } => self.sent += rumors.len(),
                Effect::Emit { event: Event::Heard(_), .. } => self.received += 1,
                _ => {}
            }
        }
        self.sanity.stepped(step, sometimes)
    }

    fn recovered(&mut self, node: NodeId, engine: &Gossip<Without>) -> Result<(), Violation> {
        self.sanity.recovered(node, engine)
    }

    fn checkpoint<'a>(
        &mut self,
        nodes: &mut dyn Iterator<Item = (NodeId, &'a Gossip<Without>)>,
    ) -> Result<(), Violation>
    where
        Gossip<Without>: 'a,
    {
        self.sanity.checkpoint(nodes)
    }
}

/// A stop rule under which a site never stops spreading a rumor.
pub const NEVER: Stop = Stop::Counter(u32::MAX);

/// Spreads one rumor from one site until all sites stop sending it. With `NEVER`, runs until all
/// have received it.
fn epidemic(seed: u64, direction: Direction, judgement: Judgement, stop: Stop) -> Epidemic {
    let mut config = Config::with_rules(NodeId(1), (1..=SITES).map(NodeId), Without::default());
    (config.direction, config.judgement, config.stop) = (direction, judgement, stop);
    (config.round_ms, config.staggered) = (CYCLE.as_millis() as u64, false);
    let sanity = Sanity::new(config.max_rumors, config.max_packet_bytes);
    let engines = (1..=SITES).map(|id| (NodeId(id), Config { node: NodeId(id), ..config.clone() }));
    let plan = Plan { seed, mix: CYCLES, transport: Transport::Datagrams, ..Plan::default() };
    let traffic = Traffic { sanity, sent: 0, received: 0 };
    let mut sim = Sim::<Gossip<Without>, (), _, ()>::new(plan, engines, (), traffic, ());
    sim.run_for(CYCLE / 2);
    sim.request(NodeId(1), Token(1), Request::Start(Bytes::from_static(b"news")));
    let (mut received, mut last, mut sum) = (0, 0, 0);
    for cycle in 1.. {
        sim.run_for(CYCLE);
        let newly = sim.invariants().received - received;
        received += newly;
        sum += newly * cycle;
        last = if newly > 0 { cycle } else { last };
        let everybody = received + 1 == SITES as usize;
        if everybody && stop == NEVER || sim.engines().all(|(_, engine)| engine.view().hot == 0) {
            break;
        }
    }
    sim.finish();
    assert_eq!(sim.report().verdict, Verdict::Sound);
    let sites = SITES as f64;
    Epidemic {
        residue: 1.0 - (received + 1) as f64 / sites,
        traffic: sim.invariants().sent as f64 / sites,
        average: sum as f64 / received.max(1) as f64,
        last: last as f64,
    }
}

/// Returns the means over `seeds` runs.
pub fn mean(seeds: u64, direction: Direction, judgement: Judgement, stop: Stop) -> Epidemic {
    let mut sum = Epidemic::default();
    for seed in 0..seeds {
        let one = epidemic(seed, direction, judgement, stop);
        sum.residue += one.residue;
        sum.traffic += one.traffic;
        sum.average += one.average;
        sum.last += one.last;
    }
    let seeds = seeds as f64;
    Epidemic {
        residue: sum.residue / seeds,
        traffic: sum.traffic / seeds,
        average: sum.average / seeds,
        last: sum.last / seeds,
    }
}
