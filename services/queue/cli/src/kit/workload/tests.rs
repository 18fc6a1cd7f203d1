//! Tests that the checker accepts the responses of a correct queue, and rejects those of faulty ones.

use synod_check::{DEFAULT_MAX_STEPS, Operation, Verdict, check};

use super::*;

const MILLISECOND: u64 = 1_000_000;
const LIMITED: &str = "limited";

/// The time in milliseconds, a request about the only task, and its response.
type Row = (u64, Action, Response);

fn workload() -> Tasks {
    let queues = vec![Name::default(), LIMITED.parse().unwrap()];
    Tasks { queues, ..Tasks::new(7, Duration::from_secs(3), 100) }
}

fn work() -> Arc<str> {
    "work".into()
}

fn push(at_ms: u64, delay_ms: u64) -> Row {
    (at_ms, Action::Push { work: work(), delay_ms }, Response::Pushed(1))
}

fn take(at_ms: u64, attempt: u64) -> Row {
    let offer = Offer { task: 1, attempt, work: work(), silence_ms: 3_000 };
    (at_ms, Action::Take { silence_ms: 3_000 }, Response::Offered(offer))
}

fn fail(at_ms: u64, attempt: u64, state: State) -> Row {
    let delay_ms = if state == State::Delayed { DELAY_MS } else { 0 };
    let failed = Failed { attempt, delay_ms, ..Failed::default() };
    (at_ms, Action::Fail(failed), Response::Failed(state))
}

fn done(at_ms: u64, attempt: u64, response: Response) -> Row {
    (at_ms, Action::Done { attempt }, response)
}

fn retry(at_ms: u64, tasks: u64) -> Row {
    (at_ms, Action::Retry { task: Some(1) }, Response::Retried(tasks))
}

fn purge(at_ms: u64, tasks: u64) -> Row {
    (at_ms, Action::Purge { state: None, task: Some(1) }, Response::Purged(tasks))
}

fn recorded(queue: &str, rows: Vec<Row>) -> Calls<Tasks> {
    let record = |(at_ms, action, response): Row| {
        let call = workload().client(1).change(queue.parse().unwrap(), action, Some(work()));
        let at = at_ms * MILLISECOND;
        Operation::returned(1, at..=at + 1, call, Answer::Written(response))
    };
    rows.into_iter().map(record).collect()
}

fn is_legal(calls: Calls<Tasks>) -> bool {
    is_legal_for(&workload(), calls)
}

fn is_legal_for(workload: &Tasks, calls: Calls<Tasks>) -> bool {
    let history = workload.history(calls);
    check(&Objects::<model::Task>::default(), &history, DEFAULT_MAX_STEPS) == Verdict::Ok
}

#[test]
fn a_task_is_dead_at_its_limit_until_it_is_retried() {
    for (is_sound, rows) in [
        (true, vec![fail(5, 2, State::Dead), retry(6, 1), take(7, 3)]),
        (true, vec![retry(4_000, 1), take(4_001, 3)]),
        (false, vec![fail(5, 2, State::Waiting)]),
        (false, vec![fail(5, 2, State::Dead), take(7, 3)]),
        (false, vec![fail(5, 2, State::Dead), retry(6, 0)]),
        (false, vec![take(4_000, 3)]),
    ] {
        let start = vec![push(1, 0), take(2, 1), fail(3, 1, State::Waiting), take(4, 2)];
        let rows = [start, rows].concat();
        assert_eq!(is_legal(recorded(LIMITED, rows.clone())), is_sound, "{rows:?}");
    }
    let without_limit = vec![push(1, 0), take(2, 1), fail(3, 1, State::Dead)];
    assert!(!is_legal(recorded("default", without_limit)));
}

#[test]
fn an_early_offer_and_the_offer_of_a_purged_task_are_found() {
    for (is_sound, rows) in [
        (true, vec![push(0, DELAY_MS), take(5_001, 1), take(8_002, 2)]),
        (false, vec![push(0, DELAY_MS), take(4_999, 1)]),
        (false, vec![push(0, 0), take(1, 1), take(3_000, 2)]),
        (true, vec![push(0, 0), take(1, 1), fail(2, 1, State::Delayed), take(5_003, 2)]),
        (false, vec![push(0, 0), take(1, 1), fail(2, 1, State::Delayed), take(5_001, 2)]),
        (true, vec![push(0, 0), take(1, 1), purge(2, 1), purge(3, 0)]),
        (false, vec![push(0, 0), purge(1, 1), take(2, 1)]),
        (false, vec![push(0, 0), purge(1, 0)]),
    ] {
        assert_eq!(is_legal(recorded("default", rows.clone())), is_sound, "{rows:?}");
    }
}

#[test]
fn a_task_that_is_lost_or_changes_its_queue_is_found() {
    let pushed = || recorded("default", vec![push(1, 0)]);
    assert!(!is_legal([pushed(), recorded(LIMITED, vec![take(2, 1)])].concat()));

    for (queue, is_sound) in [("default", false), (LIMITED, true)] {
        let empty = Answer::Read(QueryAnswer::Page { tasks: Vec::new(), more: false });
        let call = list(queue.parse().unwrap(), None);
        let listed = Operation::returned(1, 5 * MILLISECOND..=6 * MILLISECOND, call, empty);
        assert_eq!(is_legal([pushed(), vec![listed]].concat()), is_sound, "{queue}");
    }
}

#[test]
fn a_task_that_is_done_twice_or_taken_from_a_worker_in_time_is_found() {
    use Response::{Done, Over};
    for (is_sound, rows) in [
        (true, vec![take(4_000, 2), done(4_001, 2, Done), done(4_002, 1, Over)]),
        (false, vec![take(4_000, 2), done(4_001, 2, Done), done(4_002, 1, Done)]),
        (false, vec![done(2, 1, Done), take(4_000, 2)]),
        (false, vec![done(2, 1, Over)]),
    ] {
        let rows = [vec![push(0, 0), take(1, 1)], rows].concat();
        assert_eq!(is_legal(recorded("default", rows.clone())), is_sound, "{rows:?}");
    }
}

#[test]
fn a_report_extends_an_attempt_unless_no_clock_is_trusted() {
    for (answer, next_offer_ms, is_sound) in [
        (QueryAnswer::GoOn, 5_001, true),
        (QueryAnswer::GoOn, 4_000, false),
        (QueryAnswer::Stop, 5_001, false),
    ] {
        let body = Body::Ask(Question::Working { attempt: 1 });
        let report = Call { queue: Name::default(), body, work: Some(work()) };
        let at = 2_000 * MILLISECOND;
        let mut calls = recorded("default", vec![push(0, 0), take(1, 1), take(next_offer_ms, 2)]);
        calls.push(Operation::returned(1, at..=at + 1, report, Answer::Read(answer)));
        assert_eq!(is_legal(calls.clone()), is_sound, "{calls:?}");
        assert!(is_legal_for(&Tasks { relied_on_percent: 0, ..workload() }, calls));
    }
}

#[test]
fn a_worker_whose_offer_came_too_late_relies_on_nothing() {
    let mut calls = recorded("default", vec![push(8_000, 0), take(9_000, 1), take(10_000, 2)]);
    calls[1].invoked = 0;
    assert!(is_legal(calls));
}

#[test]
fn torture_and_the_benchmark_use_only_queues_of_their_round() {
    for tasks in [Tasks::new(0xab, Duration::from_secs(3), 100), Tasks::steady(0xab)] {
        let (mut client, mut rng) =
            (Worker { has_set_limit: true, ..tasks.client(1) }, Rng::new(1));
        for _ in 0..100 {
            let call = tasks.draw(&mut client, &mut rng);
            assert!(call.queue.as_str().starts_with("workbench-ab"), "{call:?}");
        }
    }
}
