//! The times of a log's lines, as users write and read them.

use jiff::Timestamp;
use synod_error::ErrorMessage;
use synod_io::duration;
use synod_tasks_client::link::Stamp;

/// Parses the value of `--since`. A time needs its offset, because the agent's zone may be another.
pub(crate) fn parse_since(text: &str) -> Result<Timestamp, ErrorMessage> {
    match duration::parse(text) {
        Ok(age) => Ok(Timestamp::now().checked_sub(age).unwrap_or(Timestamp::UNIX_EPOCH)),
        Err(_) => text.parse().map_err(|_| {
            "expected a duration such as 10m, or a time such as 2027-01-08T17:00Z or 2027-01-08T18:00+01:00".into()
        }),
    }
}

/// The lines of a piece that begins at `offset`, each with the time of its first byte. A line has
/// none if the disk was too full for its stamp.
pub(super) fn lines<'a>(
    bytes: &'a [u8],
    mut offset: u64,
    stamps: &'a [Stamp],
) -> impl Iterator<Item = (Option<String>, &'a [u8])> {
    bytes.split_inclusive(|byte| *byte == b'\n').map(move |line| {
        let stamp = stamps[..stamps.partition_point(|stamp| stamp.offset <= offset)].last();
        offset += line.len() as u64;
        let time = stamp.and_then(|stamp| Timestamp::from_millisecond(stamp.at_ms as i64).ok());
        (time.map(|time| format!("{time:.3}")), line)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_time_of_its_first_byte() {
        let stamps = [(12, 1_000), (13, 2_500)].map(|(offset, at_ms)| Stamp { offset, at_ms });
        let times: Vec<_> = lines(b"a\nbc\nd", 10, &stamps).map(|(time, _)| time).collect();
        let expected = [None, Some("1970-01-01T00:00:01.000Z"), Some("1970-01-01T00:00:02.500Z")];
        assert_eq!(times, expected.map(|time| time.map(str::to_owned)));
    }

    #[test]
    fn a_time_needs_its_offset() {
        assert_eq!(parse_since("1970-01-01T01:01+01:00").unwrap().as_millisecond(), 60_000);
        assert!(parse_since("1970-01-01T01:01").is_err() && parse_since("10").is_err());
    }
}
