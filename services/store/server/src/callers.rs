//! The tasks that wait for the engine. A request with several answers has a run of consecutive
//! tokens, and its task is woken once, by the last answer.

use std::collections::BTreeMap;

use synod_engine::Token;
use tokio::sync::oneshot;

/// The callers that wait for answers of type `T`. The engine answers every request, so entries do
/// not leak.
pub(crate) struct Callers<T> {
    last_token: u64,
    by_first_token: BTreeMap<u64, Caller<T>>,
}

pub(crate) struct Caller<T> {
    answers: Vec<Option<T>>,
    missing: usize,
    task: oneshot::Sender<Vec<Option<T>>>,
}

impl<T> Default for Callers<T> {
    fn default() -> Self {
        Self { last_token: 0, by_first_token: BTreeMap::new() }
    }
}

impl<T> Callers<T> {
    /// Adds a caller that waits for `count` answers. Returns its first token, and the answers in the
    /// order of their tokens. There are none if the caller is removed.
    pub(crate) fn add(&mut self, count: usize) -> (Token, impl Future<Output = Vec<T>> + use<T>) {
        assert!(count > 0, "only an answer wakes a caller");
        let first_token = self.last_token + 1;
        self.last_token += count as u64;

        let (task, received) = oneshot::channel();
        let answers = (0..count).map(|_| None).collect();
        self.by_first_token.insert(first_token, Caller { answers, missing: count, task });
        let answers = async { received.await.unwrap_or_default().into_iter().flatten().collect() };
        (Token(first_token), answers)
    }

    pub(crate) fn remove(&mut self, first_token: Token) {
        self.by_first_token.remove(&first_token.0);
    }

    /// Records an answer. Returns its caller if that now has all its answers.
    pub(crate) fn answer(&mut self, token: Token, answer: T) -> Option<Caller<T>> {
        let (&first_token, caller) = self.by_first_token.range_mut(..=token.0).next_back()?;
        let slot = caller.answers.get_mut((token.0 - first_token) as usize)?;
        assert!(slot.replace(answer).is_none(), "a call is answered once");
        caller.missing -= 1;
        if caller.missing > 0 {
            return None;
        }
        self.by_first_token.remove(&first_token)
    }
}

impl<T> Caller<T> {
    pub(crate) fn wake(self) {
        // The client may have gone.
        self.task.send(self.answers).ok();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn each_caller_gets_its_own_answers_in_order_once_all_have_come() {
        let mut callers = Callers::default();
        let (first, three) = callers.add(3);
        let (refused, none) = callers.add(2);
        let (last, one) = callers.add(1);
        callers.remove(refused);

        assert!(callers.answer(Token(first.0 + 2), 'c').is_none());
        assert!(callers.answer(refused, 'x').is_none());
        callers.answer(last, 'd').unwrap().wake();
        assert!(callers.answer(first, 'a').is_none());
        callers.answer(Token(first.0 + 1), 'b').unwrap().wake();

        assert_eq!(three.now_or_never().unwrap(), ['a', 'b', 'c']);
        assert_eq!(one.now_or_never().unwrap(), ['d']);
        assert!(none.now_or_never().unwrap().is_empty());
        assert!(callers.by_first_token.is_empty());
    }
}
