//! The store of submitted files in the replicated state, and executors that wait for their files.

use bytes::Bytes;
use synod_consensus::{Index, StateMachine};
use synod_tasks_core::agent::{Input, SUBSCRIBE_MS};
use synod_tasks_core::{Digest, FileCommand, PieceId, Replicated, State};
use synod_tasks_sim::{Simulation, executor};

const A: Digest = Digest([b'A'; 32]);
const B: Digest = Digest([b'B'; 32]);

/// The piece whose contents are 1,000 times this byte.
fn piece(byte: u8) -> PieceId {
    PieceId { digest: Digest([byte; 32]), bytes: 1_000 }
}

fn apply(state: &mut Replicated, command: &FileCommand, contents: &[u8]) {
    state.apply(Index::ZERO, &command.encoded(contents));
}

fn declare(state: &mut Replicated, file: Digest, pieces: &[u8], at_ms: u64) {
    let pieces = pieces.iter().copied().map(piece).collect();
    apply(state, &FileCommand::Declare { file, pieces, at_ms, limit_bytes: 5_000 }, &[]);
}

fn fill(state: &mut Replicated, file: Digest, byte: u8, at_ms: u64) {
    let command = FileCommand::Fill { file: Some(file), piece: piece(byte), at_ms };
    apply(state, &command, &[byte; 1_000]);
}

#[test]
fn files_share_pieces_and_survive_a_snapshot() {
    let mut state = Replicated::default();
    declare(&mut state, A, &[1, 2], 10);
    declare(&mut state, B, &[2, 3], 10);
    [1, 2].into_iter().for_each(|byte| fill(&mut state, A, byte, 20));
    let chunks: Vec<_> = <Replicated>::chunks(&state.freeze()).collect();
    let mut restored = Replicated::default().restore(chunks.into_iter()).unwrap();
    assert_eq!(restored.files(), state.files());

    assert_eq!(
        restored.files().contents(&A),
        Some([1, 2].map(|byte| Bytes::from(vec![byte; 1_000])).into())
    );
    assert_eq!(
        (restored.files().contents(&B), restored.files().missing(&B)),
        (None, Some(vec![piece(3)]))
    );
    apply(&mut restored, &FileCommand::Remove { file: A, used_ms: 20 }, &[]);
    assert_eq!(restored.files().missing(&B), Some(vec![piece(3)]), "the shared piece stays");
    apply(&mut restored, &FileCommand::Remove { file: B, used_ms: 10 }, &[]);
    assert_eq!(restored.files(), Replicated::default().files());
}

#[test]
fn a_late_removal_and_a_file_beyond_the_limit_change_nothing() {
    let mut state = Replicated::default();
    declare(&mut state, A, &[1, 2], 10);
    declare(&mut state, A, &[1, 2], 30);
    let before = state.files().clone();
    apply(&mut state, &FileCommand::Remove { file: A, used_ms: 10 }, &[]);
    declare(&mut state, B, &[2, 3, 4], 40);
    fill(&mut state, B, 3, 40);
    assert_eq!(*state.files(), before);
}

#[test]
fn an_executor_has_no_timeout_while_it_fetches() {
    let mut sim = Simulation::with_framework(1);
    sim.world_mut().machines[0].blocks_subscriptions = true;
    sim.launch("a", 0, Some(executor()));
    sim.pass(1_000);
    let container = sim.view().tasks().next().unwrap().1.task.container;
    for _ in 0..3 {
        sim.send_to_agent(0, Input::Fetching(container));
        sim.pass(SUBSCRIBE_MS / 2);
    }
    assert_eq!(sim.states("a"), []);
    sim.pass(SUBSCRIBE_MS);
    assert_eq!(sim.states("a"), [State::Failed]);
}
