//! The patterns of `KEYS` and `SCAN`.

/// As in Valkey, a match that needs more runs of `*` than this fails.
const MAX_STARS: usize = 1000;

/// A match may examine this many bytes of the pattern, plus [`STEPS_PER_BYTE`] per byte of text.
const BASE_STEPS: usize = 4096;
const STEPS_PER_BYTE: usize = 64;

/// Whether `text` matches `pattern`, which may contain `*`, `?`, `[a-z]`, `[^a]` and `\`. A
/// pattern that is too costly for the text does not match.
pub fn glob_match(pattern: &[u8], text: &[u8]) -> bool {
    try_match(pattern, text) == Some(true)
}

/// Like [`glob_match`], but `None` if the match needs more than linear time in the text.
///
/// Only the latest `*` is ever retried, so ordinary patterns stay far below that limit.
pub(crate) fn try_match(mut pattern: &[u8], mut text: &[u8]) -> Option<bool> {
    let mut steps = BASE_STEPS + STEPS_PER_BYTE * text.len();
    let mut retry = None;
    let mut stars = 0;
    loop {
        if pattern.first() == Some(&b'*') {
            while let [b'*', rest @ ..] = pattern {
                (pattern, steps) = (rest, steps.checked_sub(1)?);
            }
            stars += 1;
            if pattern.is_empty() || stars > MAX_STARS {
                return Some(pattern.is_empty());
            }
            retry = Some((pattern, text));
        }
        let Some((&byte, rest)) = text.split_first() else { return Some(pattern.is_empty()) };
        let (matches, remaining) = match_byte(pattern, byte);
        steps = steps.checked_sub(pattern.len() - remaining.len())?;
        if matches {
            (pattern, text) = (remaining, rest);
        } else if let Some((after_star, [_, shorter @ ..])) = retry {
            (pattern, text) = (after_star, shorter);
            retry = Some((pattern, text));
        } else {
            return Some(false);
        }
    }
}

/// Whether the first element of `pattern` matches `byte`, and the pattern after that element.
fn match_byte(pattern: &[u8], byte: u8) -> (bool, &[u8]) {
    match pattern {
        [] => (false, pattern),
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (matches, rest) = match_class(class, byte);
            (!matches, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    }
}

/// Whether the class contains `byte`, and the pattern after the class.
fn match_class(mut class: &[u8], byte: u8) -> (bool, &[u8]) {
    let mut matches = false;
    loop {
        let (from, to, rest) = match class {
            [] => return (matches, class),
            [b']', rest @ ..] => return (matches, rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from.min(to), from.max(to), rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        matches |= (*from..=*to).contains(&byte);
        class = rest;
    }
}
