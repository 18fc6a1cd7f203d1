//! The patterns of `KEYS` and `SCAN`.

/// As in Valkey, a match that needs more runs of `*` than this fails.
const MAX_STARS: usize = 1000;

/// Whether `text` matches `pattern`, which may contain `*`, `?`, `[a-z]`, `[^a]` and `\`.
///
/// Only the latest `*` is ever retried, so the time is at most the product of the two lengths.
#[must_use]
pub fn glob_match(mut pattern: &[u8], mut text: &[u8]) -> bool {
    let mut retry = None;
    let mut stars = 0;
    loop {
        if pattern.first() == Some(&b'*') {
            while let [b'*', rest @ ..] = pattern {
                pattern = rest;
            }
            stars += 1;
            if pattern.is_empty() || stars > MAX_STARS {
                return pattern.is_empty();
            }
            retry = Some((pattern, text));
        }
        let Some((&byte, rest)) = text.split_first() else { return pattern.is_empty() };
        if let Some(remaining) = match_byte(pattern, byte) {
            (pattern, text) = (remaining, rest);
        } else if let Some((after_star, [_, shorter @ ..])) = retry {
            (pattern, text) = (after_star, shorter);
            retry = Some((pattern, text));
        } else {
            return false;
        }
    }
}

/// The rest of `pattern`, if its first element matches `byte`.
fn match_byte(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    let (matches, rest) = match pattern {
        [] => return None,
        [b'?', rest @ ..] => (true, rest),
        [b'[', b'^', class @ ..] => {
            let (matches, rest) = match_class(class, byte);
            (!matches, rest)
        }
        [b'[', class @ ..] => match_class(class, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte, rest),
    };
    matches.then_some(rest)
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
