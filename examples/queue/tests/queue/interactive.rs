//! Duties with inputs and outputs under the simulator's faults: no output of a deposed leader is
//! released. The test is here because the simulator's own tests have no real log.

use std::time::Duration;

use bytes::Bytes;
use synod_consensus::{Epoch, Options, Scripted};
use synod_engine::{Engine, Instant, NodeId, Sound, Unchecked, Violation};
use synod_queue::{Answer, Query, Queue, Response, Watch};
use synod_raft::Raft;
use synod_replica::{Duties, InteractiveDuties, NotLeader, Orders};
use synod_sim::replicated::{Front, Fronted, FrontedAnswer, FrontedCall, Port, Replicated};
use synod_sim::{App, Caller, ClientId, Mix, Outside, Plan, Report, Sim, Swarm, Verdict, Workload};

const PING_INTERVAL: Duration = Duration::from_millis(100);

/// The duties' answer to a ping.
#[derive(Clone, Copy, Debug)]
struct Pong {
    caller: Caller,
    epoch: Epoch,
    /// The time at which the duties started.
    started: Instant,
    produced: Instant,
}

/// Duties that answer each ping from a timer, so that the output is later than its input. The
/// queue serves only as their fence.
struct Responder<const CONFIRMS: bool> {
    started: Instant,
    pongs: Vec<Pong>,
}

impl<const CONFIRMS: bool> Duties<Queue> for Responder<CONFIRMS> {
    type Timer = Caller;

    fn begin(epoch: Epoch) -> Option<Bytes> {
        Watch::begin(epoch)
    }

    fn has_begun(queue: &Queue, epoch: Epoch) -> bool {
        Watch::has_begun(queue, epoch)
    }

    fn start(_: &Queue, orders: &mut Orders<Caller>) -> Self {
        Self { started: orders.now(), pongs: Vec::new() }
    }

    fn applied(&mut self, _: &Response, _: &mut Orders<Caller>) {}

    fn fired(&mut self, _: &Queue, caller: Caller, orders: &mut Orders<Caller>) {
        let (epoch, produced) = (orders.epoch(), orders.now());
        self.pongs.push(Pong { caller, epoch, started: self.started, produced });
    }
}

impl<const CONFIRMS: bool> InteractiveDuties<Queue> for Responder<CONFIRMS> {
    type Input = Caller;
    type Output = Pong;
    const CONFIRMS_OUTPUTS: bool = CONFIRMS;

    fn receive(&mut self, _: &Queue, caller: Caller, orders: &mut Orders<Caller>) {
        orders.set_timer(caller, Duration::from_millis(10));
    }

    fn flush(&mut self, _: &Queue, _: &mut Orders<Caller>, outputs: &mut Vec<Pong>) {
        outputs.append(&mut self.pongs);
    }
}

#[derive(Default)]
struct Server {
    is_running: bool,
}

type Reply = Result<Pong, NotLeader>;

impl Front<Caller, Pong> for Server {
    type Call = ();
    type Answer = Reply;

    fn call(&mut self, port: &mut Port<'_, Caller, Reply>, caller: Caller, (): ()) {
        let sent = port.send(caller);
        assert_eq!(sent.is_ok(), self.is_running);
        sent.unwrap_or_else(|refusal| port.answer(caller, Err(refusal)));
    }

    fn output(&mut self, port: &mut Port<'_, Caller, Reply>, pong: Pong) {
        assert!(self.is_running);
        port.answer(pong.caller, Ok(pong));
    }

    fn started(&mut self, _: &mut Port<'_, Caller, Reply>) {
        assert!(!std::mem::replace(&mut self.is_running, true));
    }

    fn ended(&mut self, _: &mut Port<'_, Caller, Reply>) {
        assert!(std::mem::take(&mut self.is_running));
    }
}

/// A client that pings all nodes, and checks that the pongs of different epochs do not overlap.
#[derive(Default)]
struct Pinger {
    pongs: Vec<Pong>,
}

impl<E: Engine, A> Workload<E, A> for Pinger
where
    A: App<E, Call = FrontedCall<Query, ()>, Answer = FrontedAnswer<Response, Answer, Reply>>,
{
    fn begin(&mut self, outside: &mut Outside<'_, E, A>) {
        outside.wake(ClientId(0), PING_INTERVAL);
    }

    fn woken(&mut self, outside: &mut Outside<'_, E, A>, client: ClientId) {
        for node in outside.nodes().to_vec() {
            outside.call(client, node, FrontedCall::Front(()));
        }
        outside.wake(client, PING_INTERVAL);
    }

    fn answered(
        &mut self,
        outside: &mut Outside<'_, E, A>,
        _: ClientId,
        _: u64,
        answer: A::Answer,
    ) {
        let FrontedAnswer::Front(Ok(pong)) = answer else {
            return outside.reached("not the leader");
        };
        if self.pongs.last().is_some_and(|last| last.epoch < pong.epoch) {
            outside.reached("a successor answers");
        }
        self.pongs.push(pong);
    }

    fn finish(&mut self) -> Verdict {
        let overlaps = |old: &&Pong| {
            self.pongs.iter().any(|new| old.epoch < new.epoch && new.started < old.produced)
        };
        self.pongs.iter().find(overlaps).map_or(Verdict::Sound, |pong| {
            let invariant = "a deposed leader releases no output";
            Verdict::Violated(Violation { invariant, detail: format!("{pong:?}") })
        })
    }
}

fn run<const CONFIRMS: bool>(seed: u64) -> Report {
    let founders = [1, 2, 3].map(NodeId);
    let config = |node| {
        let config = Raft::founded(node, &founders, &Options::default(), Sound);
        (node, config.expect("the default options are valid"))
    };
    let mix = [Mix::DEFAULT, Mix::LOSSY, Mix::CRASHY, Mix::BAD_CLOCKS][(seed % 4) as usize].clone();
    let plan = Plan { seed, mix, max_events: 5_000, ..Plan::default() };
    let lag = Duration::from_millis(if seed.is_multiple_of(3) { 20 } else { 0 });
    let app = Replicated { lag, ..Replicated::new(Queue::default()) };
    let mut sim: Sim<Raft, Fronted<Queue, Responder<CONFIRMS>, Server>, _, _> =
        Sim::new(plan, founders.map(config), app, Unchecked, Pinger::default());
    sim.run()
}

#[test]
fn a_deposed_leader_releases_no_output() {
    let summary = Swarm::new(synod_skip::seeds(100)).run(run::<true>);
    assert!(summary.failures.is_empty(), "{summary}");
    if synod_skip::has_all_seeds() {
        assert_eq!(summary.missed(&["not the leader", "a successor answers"]), Vec::<&str>::new());
    }
}

#[test]
fn unconfirmed_outputs_of_a_deposed_leader_are_detected() {
    assert!((0..100).any(|seed| matches!(run::<false>(seed).verdict, Verdict::Violated(_))));
}
