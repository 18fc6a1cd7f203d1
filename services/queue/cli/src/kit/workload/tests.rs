//! Tests that the queue's model accepts correct responses and rejects incorrect ones.

use synod_check::{DEFAULT_MAX_STEPS, Verdict, check};

use super::*;

const SILENCE: Duration = Duration::from_secs(3);
const SECOND: u64 = 1_000_000_000;

type Recorded = Operation<Call, Answer>;

/// A call that was answered at once.
fn at(second: u64, input: Call, output: Answer) -> Recorded {
    Operation::returned(1, second * SECOND..=second * SECOND + 1, input, output)
}

fn tasks() -> Tasks {
    Tasks::new(7, SILENCE, SILENCE)
}

fn work() -> Arc<str> {
    format!("{}1-1", tasks().prefix()).into()
}

fn push(second: u64) -> Recorded {
    let push = Requests::new(1).push(work());
    at(second, Call::Push(push), Answer::Written(Response::Pushed(1)))
}

fn take(second: u64, attempt: u64) -> Recorded {
    let take = Requests::new(1).take(SILENCE);
    let offer = Offer { task: 1, attempt, work: work(), silence_ms: 3_000 };
    at(second, Call::Take { take, wait_ms: 0 }, Answer::Written(Response::Offered(offer)))
}

fn done(second: u64, attempt: u64, response: Response) -> Recorded {
    let done = Requests::new(1).done(attempt);
    at(second, Call::Done { done, work: work() }, Answer::Written(response))
}

fn working(second: u64, attempt: u64, answer: QueryAnswer) -> Recorded {
    at(second, Call::Working { attempt, work: work() }, Answer::Read(answer))
}

fn size(second: u64) -> Recorded {
    at(second, Call::Size, NOTHING_IS_LEFT)
}

fn is_legal(tasks: &Tasks, calls: &[Recorded]) -> bool {
    let history = tasks.history(calls.to_vec());
    check(&Objects::<Task>::default(), &history, DEFAULT_MAX_STEPS) == Verdict::Ok
}

#[test]
fn a_task_that_is_lost_or_done_twice_is_found() {
    let is_legal = |calls: &[Recorded]| is_legal(&tasks(), calls);
    assert!(is_legal(&[push(1), take(2, 1), done(3, 1, Response::Done), size(4)]));
    assert!(is_legal(&[push(1), take(2, 1), take(6, 2), done(7, 2, Response::Done), size(8)]));
    assert!(!is_legal(&[push(1), take(2, 1), size(9)]), "nobody has done it");
    assert!(!is_legal(&[push(1), size(4)]));
    assert!(is_legal(&[size(1), push(2)]), "it was not there yet");
    let twice = [done(7, 2, Response::Done), done(8, 1, Response::Done)];
    assert!(!is_legal(&[&[push(1), take(2, 1), take(6, 2)], &twice[..]].concat()));
    assert!(!is_legal(&[push(1), take(2, 1), done(3, 1, Response::Done), take(9, 2)]));
}

#[test]
fn a_worker_in_time_keeps_its_task() {
    for (is_sound, later_calls) in [
        (true, vec![take(6, 2)]),
        (false, vec![take(4, 2)]),
        (false, vec![done(4, 1, Response::Over)]),
        (true, vec![working(4, 1, QueryAnswer::GoOn), take(8, 2)]),
        (false, vec![working(4, 1, QueryAnswer::GoOn), take(6, 2)]),
        (false, vec![working(4, 1, QueryAnswer::Stop)]),
    ] {
        let calls = [vec![push(1), take(2, 1)], later_calls].concat();
        assert_eq!(is_legal(&tasks(), &calls), is_sound, "{calls:?}");
        let no_clock_is_trusted = Tasks { relied_on: Duration::ZERO, ..tasks() };
        assert!(is_legal(&no_clock_is_trusted, &calls), "{calls:?}");
    }
}

#[test]
fn who_was_answered_too_late_relies_on_nothing() {
    let mut late = take(9, 1);
    late.invoked = 0;
    assert!(is_legal(&tasks(), &[push(8), late, take(10, 2)]));
}

#[test]
fn calls_are_what_nodes_read_and_answers_what_they_write() {
    let Recorded { input, .. } = done(1, 4, Response::Done);
    let body = serde_json::json!({ "done": { "client": 1, "number": 1, "attempt": 4 } });
    assert_eq!(serde_json::to_value(input).unwrap(), body);
    assert_eq!(serde_json::to_value(Call::Size).unwrap(), "size");
    for answer in
        [Answer::Written(Response::Over), Answer::Read(QueryAnswer::GoOn), NOTHING_IS_LEFT]
    {
        let written = match &answer {
            Answer::Written(response) => serde_json::to_string(response),
            Answer::Read(answer) => serde_json::to_string(answer),
        };
        assert_eq!(serde_json::from_str::<Answer>(&written.unwrap()).unwrap(), answer);
    }
}
