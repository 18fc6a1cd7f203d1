//! Checks that the answers of `examples/counter.wasm` are those of one uninterrupted execution.
//!
//! The guest answers each line with `COUNT TOKEN after PREVIOUS_TOKEN at CLOCK`. Tokens are random.
//! A backup that continues from another state than the clients have seen thus breaks the chain.

use synod_check::Operation;
use synod_error::{ErrorMessage, bail};

/// A parsed answer, with the times of its call.
struct Answer<'a> {
    count: u64,
    token: &'a str,
    previous_token: &'a str,
    clock_s: f64,
    invoked: u64,
    returned: u64,
}

fn parse(line: &str, invoked: u64, returned: u64) -> Option<Answer<'_>> {
    let [count, token, "after", previous_token, "at", clock] = Vec::from_iter(line.split(' '))[..]
    else {
        return None;
    };
    let (count, clock_s) = (count.parse().ok()?, clock.parse().ok()?);
    Some(Answer { count, token, previous_token, clock_s, invoked, returned })
}

/// Checks the calls of all clients together. Each unanswered call may account for one missing count.
pub(super) fn check(history: &[Operation<(), String>]) -> Result<(), ErrorMessage> {
    let mut answers = Vec::new();
    for operation in history {
        let Some(end) = &operation.returned else { continue };
        let answer = parse(&end.output, operation.invoked, end.at);
        answers.push(answer.ok_or_else(|| format!("the answer {:?} is garbled", end.output))?);
    }
    answers.sort_by_key(|answer| answer.count);
    let mut unanswered = (history.len() - answers.len()) as u64;
    let initial = parse("0 00000000 after - at 0", 0, 0).expect("the line is well formed");
    let (mut previous, mut latest_invocation) = (&initial, 0);
    for answer in &answers {
        let count = answer.count;
        let Some(skipped) = (count - previous.count).checked_sub(1) else {
            bail!("count {count} was answered twice");
        };
        unanswered = unanswered
            .checked_sub(skipped)
            .ok_or_else(|| format!("no client received count {}", count - 1))?;
        if skipped == 0 && answer.previous_token != previous.token {
            bail!("answer {count} continues another execution than the one before");
        }
        if answer.clock_s < previous.clock_s {
            bail!("the guest's clock went back at count {count}");
        }
        if answer.returned < latest_invocation {
            bail!("count {count} arrived before an earlier count was requested");
        }
        (previous, latest_invocation) = (answer, latest_invocation.max(answer.invoked));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "1 aaaa after 00000000 at 1.000000";
    const TWO: &str = "2 bbbb after aaaa at 1.500000";
    const THREE: &str = "3 cccc after bbbb at 2.000000";

    /// Checks sequential calls with these answers. An empty line stands for an unanswered call.
    fn error(lines: &[&str]) -> String {
        let calls = (1..).zip(lines).map(|(index, line)| match *line {
            "" => Operation::unknown(1, 10 * index, ()),
            line => Operation::returned(1, 10 * index..=10 * index + 1, (), line.to_owned()),
        });
        check(&calls.collect::<Vec<_>>()).err().map(String::from).unwrap_or_default()
    }

    #[test]
    fn lost_repeated_forked_and_reordered_answers_are_found() {
        assert_eq!([error(&[ONE, TWO, THREE]), error(&[ONE, "", THREE])], [""; 2]);
        assert!(error(&[ONE, THREE]).contains("no client received count 2"));
        assert!(error(&[ONE, TWO, TWO]).contains("answered twice"));
        assert!(error(&[ONE, TWO, "3 cccc after ffff at 2.0"]).contains("another execution"));
        assert!(error(&[ONE, TWO, "3 cccc after bbbb at 1.2"]).contains("clock went back"));
        assert!(error(&[ONE, THREE, TWO]).contains("arrived before"));
        assert!(error(&[ONE, "2 bbbb aft"]).contains("garbled"));
    }
}
