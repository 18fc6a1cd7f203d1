//! Records in order of their keys, and the groups of equal keys among them.

use synod_mapreduce_core::Failure;

/// A cursor over sorted records. [`advance`](Self::advance) selects the current one.
pub(crate) trait Source {
    /// Moves to the next record, or to the first on the first call. Returns false at the end.
    fn advance(&mut self) -> Result<bool, Failure>;
    fn key(&self) -> &[u8];
    fn value(&self) -> &[u8];
}

/// The values of one key, in the order of the input.
pub struct Values<'a> {
    source: &'a mut dyn Source,
    key: &'a [u8],
    state: State,
    failure: &'a mut Option<Failure>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The current record has this key and was not returned yet.
    Ready,
    /// The current record was returned.
    Given,
    /// The key's values have ended. The flag is whether a record of another key follows.
    Over(bool),
}

impl Values<'_> {
    /// The next value; `None` after the last.
    #[allow(
        clippy::should_implement_trait,
        reason = "each value is lent until the next is asked for"
    )]
    pub fn next(&mut self) -> Option<&[u8]> {
        match self.state {
            State::Ready => self.state = State::Given,
            State::Given => match self.source.advance() {
                Ok(true) if self.source.key() == self.key => {}
                Ok(is_more) => {
                    self.state = State::Over(is_more);
                    return None;
                }
                Err(failure) => {
                    *self.failure = Some(failure);
                    self.state = State::Over(false);
                    return None;
                }
            },
            State::Over(_) => return None,
        }
        Some(self.source.value())
    }

    /// The sum of all values that are left, each a decimal number; others count as 0.
    pub fn sum(&mut self) -> u64 {
        let mut sum = 0_u64;
        while let Some(value) = self.next() {
            sum = sum.saturating_add(number(value));
        }
        sum
    }
}

/// The decimal number that a value begins with.
pub(crate) fn number(text: &[u8]) -> u64 {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |number, digit| {
        u64::saturating_add(u64::saturating_mul(number, 10), u64::from(digit - b'0'))
    })
}

/// Calls `reduce` for each key of `source` with its values.
pub(crate) fn by_key(
    source: &mut dyn Source,
    mut reduce: impl FnMut(&[u8], &mut Values<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut key = Vec::new();
    let mut is_more = source.advance()?;
    while is_more {
        key.clear();
        key.extend_from_slice(source.key());
        let mut failure = None;
        let mut values =
            Values { source: &mut *source, key: &key, state: State::Ready, failure: &mut failure };
        reduce(&key, &mut values)?;
        while values.next().is_some() {}
        is_more = values.state == State::Over(true);
        if let Some(failure) = failure {
            return Err(failure);
        }
    }
    Ok(())
}
