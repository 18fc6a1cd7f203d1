//! Failure detection by a backup.

use synod_engine::{Context, Effect, Engine, Input, Instant, NodeId, Random, TaskId, Without};
use synod_vm_core::{Config, Done, Message, Position, Task, Vm};

#[test]
fn a_silent_logging_channel_is_tolerated_for_four_timeouts_while_heartbeats_arrive() {
    let primary = NodeId(1);
    let from_primary = |message| Input::Message { from: primary, message };
    for (receives_heartbeats, ticks) in [(false, 6), (true, 21)] {
        let (mut backup, mut random) =
            (Vm::new((NodeId(2), Config::default(), Without::default())), Random::new(0));
        let mut claims = |input| {
            let mut effects = Vec::new();
            backup.step(&mut Context::new(Instant::START, &mut random, &mut effects), input);
            effects
                .iter()
                .any(|effect| matches!(effect, Effect::StartTask { task: Task::Claim(1), .. }))
        };
        claims(Input::Message { from: primary, message: Message::Follow(primary) });
        claims(Input::TaskDone { id: TaskId(1), output: Done::Booted(Position::default()) });
        claims(from_primary(Message::Log {
            first: 0,
            entries: Vec::new(),
            delivered: 0,
            epoch: Some(0),
        }));
        let claimed_at = (1..100).find(|_| {
            receives_heartbeats && claims(from_primary(Message::Heartbeat))
                || claims(Input::Timer(()))
        });
        assert_eq!(claimed_at, Some(ticks));
    }
}
