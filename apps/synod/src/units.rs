//! Lets a flag that counts in one unit take any: `--period-ms 2s`, `--seconds 5m`, `--size 1K`.
//!
//! The flags' own parsers know only numbers. A value with a unit is converted after its parser has
//! refused it, so a command line that parses never changes its meaning.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error, ErrorKind};
use synod_io::{duration, size};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unit {
    Milliseconds,
    Seconds,
    Minutes,
    Bytes,
    Mebibytes,
}

impl Unit {
    /// The unit at the end of a flag's name or placeholder, as in `--wait <SECONDS>`.
    pub(crate) fn of(flag: &str) -> Option<Self> {
        flag.split([' ', '=']).find_map(|part| {
            let last = part.trim_matches(['<', '>']).rsplit(['-', '_']).next()?;
            match last.to_ascii_lowercase().as_str() {
                "ms" => Some(Self::Milliseconds),
                "seconds" => Some(Self::Seconds),
                "minutes" => Some(Self::Minutes),
                "bytes" => Some(Self::Bytes),
                "mib" => Some(Self::Mebibytes),
                _ => None,
            }
        })
    }

    /// The number of these units in a duration or size.
    fn count(self, text: &str) -> Option<f64> {
        let nanoseconds = || duration::parse(text).ok().map(|time| time.as_nanos() as f64);
        let bytes = || size::parse(text).ok().map(|bytes| bytes as f64);
        Some(match self {
            Self::Milliseconds => nanoseconds()? / 1e6,
            Self::Seconds => nanoseconds()? / 1e9,
            Self::Minutes => nanoseconds()? / 60e9,
            Self::Bytes => bytes()?,
            Self::Mebibytes => bytes()? / f64::from(1 << 20),
        })
    }
}

/// The flag, its unit and the value, if `error` refuses the value of a flag with a unit.
fn refused(error: &Error) -> Option<(&str, Unit, &str)> {
    let context = (error.get(ContextKind::InvalidArg), error.get(ContextKind::InvalidValue));
    match (error.kind(), context) {
        (
            ErrorKind::ValueValidation,
            (Some(ContextValue::String(flag)), Some(ContextValue::String(value))),
        ) => Some((flag.split([' ', '=']).next()?, Unit::of(flag)?, value.as_str())),
        _ => None,
    }
}

/// Replaces the value that `error` refuses by a bare number, if it has a unit. Returns whether
/// `words` have changed.
pub(crate) fn convert(error: &Error, words: &mut [OsString]) -> bool {
    // A bare number is never converted, so the caller's loop ends.
    let refused = refused(error).filter(|(_, _, value)| value.parse::<f64>().is_err());
    let Some((flag, unit, value)) = refused else { return false };
    let Some(count) = unit.count(value) else { return false };

    // The first occurrence is synod's own: the words of a program to run come last.
    for at in 1..words.len() {
        if words[at] == *format!("{flag}={value}") {
            words[at] = format!("{flag}={count}").into();
            return true;
        }
        if words[at - 1] == flag && words[at] == value {
            words[at] = count.to_string().into();
            return true;
        }
    }
    false
}

/// The tip for a refused value that is no whole number of the flag's units.
pub(crate) fn tip(error: &Error) -> Option<String> {
    let (flag, unit, _) = refused(error).filter(|(_, _, value)| value.parse::<u64>().is_err())?;
    let (name, example) = match unit {
        Unit::Milliseconds => ("milliseconds", "2s"),
        Unit::Seconds => ("seconds", "2m"),
        Unit::Minutes => ("minutes", "2h"),
        Unit::Bytes => ("bytes", "64K"),
        Unit::Mebibytes => ("MiB", "2G"),
    };
    Some(format!(
        "`{flag}` counts {name}: give a whole number of them, or a value such as {example}"
    ))
}
