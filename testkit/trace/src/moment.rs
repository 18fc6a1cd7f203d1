//! Timestamps: since 1970 on a node's clock, or since the start of a simulation.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use synod_io::{clock, duration};

const SECOND: u64 = 1_000_000_000;
const DAY: u64 = 86_400 * SECOND;

/// A timestamp in nanoseconds since 1970, or since the start of a simulation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Moment(pub u64);

impl Moment {
    /// Reads `2026-12-18T19:21:42.191925Z`, as nodes write it.
    pub fn read(stamp: &str) -> Option<Self> {
        let (date, time) = stamp.strip_suffix('Z')?.split_once('T')?;
        let mut date = date.splitn(3, '-').map(|part| part.parse::<u64>().ok());
        let (year, month, day) = (date.next()??, date.next()??, date.next()??);
        if year > 2500 || !(1..=31).contains(&day) {
            return None;
        }
        // Users may leave out the seconds and leading zeros, which RFC 3339 requires.
        let first_of_month = clock::parse(&format!("{year}-{month:02}-01T00:00:00Z"))?;
        Some(Self(first_of_month.as_secs() * SECOND + (day - 1) * DAY + time_of_day(time)?))
    }

    /// The current time on this machine's clock.
    pub fn now() -> Self {
        Self(clock::now_ns())
    }

    /// Reads seconds with a fraction, as simulations write them.
    pub(crate) fn read_seconds(text: &str) -> Option<Self> {
        seconds(text).map(Self)
    }

    /// The time since `earlier`, or zero if that is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// The time of day, `19:21:42.191925`.
    pub fn clock(self) -> String {
        let seconds = self.0 % DAY / SECOND;
        let (hours, minutes) = (seconds / 3_600, seconds / 60 % 60);
        format!("{hours:02}:{minutes:02}:{:02}.{:06}", seconds % 60, self.0 % SECOND / 1_000)
    }
}

/// Formats the timestamp in the form that [`Moment::read`] parses.
impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&clock::format_micros(Duration::from_nanos(self.0)))
    }
}

/// `19:21`, `19:21:42` or `19:21:42.5`, in nanoseconds.
fn time_of_day(text: &str) -> Option<u64> {
    let mut parts = text.splitn(3, ':');
    let hours: u64 = parts.next()?.parse().ok()?;
    let minutes: u64 = parts.next()?.parse().ok()?;
    let seconds = parts.next().map_or(Some(0), seconds)?;
    let fits = hours < 24 && minutes < 60 && seconds < 61 * SECOND;
    fits.then_some((hours * 60 + minutes) * 60 * SECOND + seconds)
}

/// `42` or `42.191925`, in nanoseconds.
fn seconds(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(whole) || !is_number(fraction) || fraction.len() > 9 {
        return None;
    }
    let nanos = fraction.parse::<u64>().ok()? * 10_u64.pow(9 - fraction.len() as u32);
    whole.parse::<u64>().ok()?.checked_mul(SECOND)?.checked_add(nanos)
}

/// A point in time as a user specifies it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mark {
    /// Nanoseconds after the start of the trace.
    After(u64),
    /// The first occurrence in the logs of this time of day, in nanoseconds since midnight (UTC).
    Clock(u64),
    /// An absolute timestamp.
    At(Moment),
}

impl Mark {
    /// Resolves the mark for logs that span `begin` to `end`.
    pub fn within(self, begin: Moment, end: Moment) -> Moment {
        match self {
            Self::At(moment) => moment,
            Self::After(nanos) => Moment(begin.0.saturating_add(nanos)),
            Self::Clock(time) => {
                let today = begin.0 - begin.0 % DAY + time;
                // Timestamps have microsecond precision.
                let next = if today + 1_000 > begin.0 { today } else { today + DAY };
                // If the logs do not contain this time of day, use the nearer occurrence before or
                // after them.
                let before = next
                    .checked_sub(DAY)
                    .filter(|before| next > end.0 && begin.0 - before < next - end.0);
                Moment(before.unwrap_or(next))
            }
        }
    }
}

impl FromStr for Mark {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let after = || {
            let length = duration::parse_nonzero(text).ok()?;
            u64::try_from(length.as_nanos()).ok().map(Self::After)
        };
        (seconds(text).map(Self::After).or_else(after))
            .or_else(|| time_of_day(text).map(Self::Clock))
            .or_else(|| Moment::read(text).map(Self::At))
            .ok_or_else(|| {
                "expected a time after the start (12.5 or 2m), a time of day in UTC (19:21:42), or a \
                 date and time (2026-12-18T19:21:42Z)"
                    .into()
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip() {
        for stamp in [
            "1970-01-01T00:00:00.000000Z",
            "2000-02-29T23:59:59.999999Z",
            "2026-12-18T19:21:42.191925Z",
            "2027-03-01T00:00:00.000001Z",
            "2100-02-28T12:00:00.000000Z",
        ] {
            assert_eq!(Moment::read(stamp).unwrap().to_string(), stamp);
        }
        assert_eq!(Moment::read("2026-11-20T21:30:57Z"), Some(Moment(1_795_210_257 * SECOND)));
        for wrong in
            ["2026-13-18T19:21:42Z", "2026-12-18T19:21:42", "2026-12-18T19:61:42Z", "T", ""]
        {
            assert_eq!(Moment::read(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn moments_are_named_in_four_ways() {
        let begin = Moment::read("2026-12-18T23:59:58.5Z").unwrap();
        let end = Moment(begin.0 + 3_600 * SECOND);
        let named = |text: &str| text.parse::<Mark>().unwrap().within(begin, end).to_string();
        assert_eq!(named("1.25"), "2026-12-18T23:59:59.750000Z");
        assert_eq!(named("1m30s"), "2026-12-19T00:01:28.500000Z");
        assert_eq!(named("23:59:59"), "2026-12-18T23:59:59.000000Z");
        assert_eq!(named("00:00"), "2026-12-19T00:00:00.000000Z");
        assert_eq!(named("2026-12-18T10:00:00Z"), "2026-12-18T10:00:00.000000Z");
        assert_eq!(named("2026-3-5T9:05Z"), "2026-03-05T09:05:00.000000Z");
        // Neither time of day is in the logs.
        assert_eq!(named("23:50"), "2026-12-18T23:50:00.000000Z");
        assert_eq!(named("01:30"), "2026-12-19T01:30:00.000000Z");
        for wrong in ["", "soon", "1.5.5", "25:00", "-3", "1.0000000001"] {
            assert!(wrong.parse::<Mark>().is_err(), "{wrong}");
        }
    }
}
