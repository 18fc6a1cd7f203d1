//! Durations as users write and read them, such as `90s` and `1h30m`.

use std::time::Duration;

/// The longest accepted duration. Adding it to an `Instant` or a `SystemTime` cannot overflow.
const MAX: Duration = Duration::from_secs(1 << 50);

/// Parses a duration such as `500ms`, `90s`, `1h30m` or `2 days`, in the syntax of `humantime`.
/// The error is a message for the user that shows the expected format.
pub fn parse(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(duration) if duration <= MAX => Ok(duration),
        Ok(_) | Err(humantime::DurationError::NumberOverflow) => {
            Err("the duration is out of range".into())
        }
        Err(_) => Err("expected a duration with a unit, such as 500ms, 90s, 1h30m or 7d".into()),
    }
}

/// Like [`parse`], but refuses zero.
pub fn parse_nonzero(text: &str) -> Result<Duration, String> {
    match parse(text)? {
        Duration::ZERO => Err("the duration must be greater than zero".into()),
        duration => Ok(duration),
    }
}

/// Formats a duration in whole seconds, as one word that [`parse`] accepts: `5s`, `1h02m03s`.
pub fn format(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (hours, minutes, seconds) = (seconds / 3_600, seconds / 60 % 60, seconds % 60);
    match (hours, minutes) {
        (0, 0) => format!("{seconds}s"),
        (0, _) => format!("{minutes}m{seconds:02}s"),
        (_, _) => format!("{hours}h{minutes:02}m{seconds:02}s"),
    }
}

/// Formats a duration for a sentence, with less precision as it grows: `1.5 s`, `2 h 5 min`.
pub fn format_approximate(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ 0..10 => format!("{seconds}.{} s", duration.subsec_millis() / 100),
        seconds @ 10..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_combine() {
        for (text, seconds) in [("0", 0), ("90s", 90), ("1h30m5s", 5_405), ("2 days", 172_800)] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        assert_eq!(parse_nonzero("500ms"), Ok(Duration::from_millis(500)));
    }

    #[test]
    fn invalid_durations_are_refused() {
        for text in ["", "5", "h", "-1s", "0m", "5µ", "18446744073709551615s"] {
            assert!(parse_nonzero(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn formatted_durations_parse_again() {
        for duration in [1, 59, 60, 3_599, 3_600, 100_000].map(Duration::from_secs) {
            assert_eq!(parse(&format(duration)), Ok(duration));
        }
    }

    #[test]
    fn longer_durations_lose_precision() {
        let texts = [1_590, 61_000, 125_000, 7_530_000].map(Duration::from_millis);
        assert_eq!(texts.map(format_approximate), ["1.5 s", "61 s", "2 min 5 s", "2 h 5 min"]);
    }
}
