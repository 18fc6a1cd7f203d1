//! Merges files in time order, holding only a few entries in memory.

use std::collections::VecDeque;
use std::io;

use crate::entry::Entry;
use crate::moment::Moment;
use crate::source::Source;

/// Entries of all sources, the earliest first.
pub(crate) struct Merged {
    lanes: Vec<Lane>,
    /// Entries buffered by `look_ahead`.
    ahead: VecDeque<Entry>,
    /// Whether the files may still be written.
    follows: bool,
}

struct Lane {
    source: Source,
    head: Option<Entry>,
    /// The latest timestamp so far. Preserves file order even if the node's clock was set back.
    reached: Option<Moment>,
}

impl Merged {
    pub(crate) fn new(sources: Vec<Source>, follows: bool) -> Self {
        let lane = |source| Lane { source, head: None, reached: None };
        let lanes = sources.into_iter().map(lane).collect();
        Self { lanes, ahead: VecDeque::new(), follows }
    }

    /// Buffers the next `count` entries and returns their nodes.
    pub(crate) fn look_ahead(&mut self, count: usize) -> io::Result<impl Iterator<Item = &String>> {
        while self.ahead.len() < count
            && let Some(entry) = self.take()?
        {
            self.ahead.push_back(entry);
        }
        Ok(self.ahead.iter().filter_map(|entry| entry.node.as_ref()))
    }

    /// The next entry, if there is one by now.
    pub(crate) fn next(&mut self) -> io::Result<Option<Entry>> {
        match self.ahead.pop_front() {
            Some(entry) => Ok(Some(entry)),
            None => self.take(),
        }
    }

    fn take(&mut self) -> io::Result<Option<Entry>> {
        // Poll until no lane changes. A growing file that was exhausted may now have an entry
        // earlier than the one just read from another file.
        while self.fill_heads()? {}
        let heads = self.lanes.iter_mut().filter(|lane| lane.head.is_some());
        Ok(heads.min_by_key(|lane| lane.reached).and_then(|lane| lane.head.take()))
    }

    /// Reads the next entry of each lane that has none. Returns whether any was found.
    fn fill_heads(&mut self) -> io::Result<bool> {
        let mut has_read = false;
        for lane in self.lanes.iter_mut().filter(|lane| lane.head.is_none()) {
            lane.head = lane.source.next(self.follows)?;
            if let Some(entry) = &lane.head {
                lane.reached = lane.reached.max(entry.at);
                has_read = true;
            }
        }
        Ok(has_read)
    }

    /// Whether more entries may arrive after `next` has returned `None`.
    pub(crate) fn may_grow(&self) -> bool {
        self.follows && self.lanes.iter().any(|lane| lane.source.may_grow())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;

    use super::*;

    fn log(dir: &tempfile::TempDir, node: u64, lines: &[(&str, &str)]) -> (File, Source) {
        let path = dir.path().join(format!("node{node}.log"));
        let mut file = File::create(&path).unwrap();
        lines.iter().for_each(|(clock, text)| write(&mut file, clock, text));
        (file, Source::open(&path).unwrap())
    }

    fn write(file: &mut File, clock: &str, text: &str) {
        writeln!(file, "2026-12-18T{clock}Z  INFO synod_runtime::links: {text}").unwrap();
    }

    fn drain(merged: &mut Merged) -> String {
        let mut texts = Vec::new();
        while let Some(entry) = merged.next().unwrap() {
            texts.push(entry.text);
        }
        texts.join(" ")
    }

    #[test]
    fn entries_come_in_the_order_of_time_and_of_their_file() {
        let dir = tempfile::tempdir().unwrap();
        let (_, one) = log(&dir, 1, &[("10:00:01", "a"), ("10:00:05", "d"), ("10:00:02", "e")]);
        let (_, two) = log(&dir, 2, &[("10:00:02", "b"), ("10:00:04", "c"), ("10:00:06", "f")]);
        let (_, none) = log(&dir, 3, &[]);
        assert_eq!(drain(&mut Merged::new(vec![one, two, none], false)), "a b c d e f");
    }

    #[test]
    fn an_appended_line_is_returned_once_it_is_complete() {
        let dir = tempfile::tempdir().unwrap();
        let (mut one, first) = log(&dir, 1, &[("10:00:01", "a")]);
        let (mut two, second) = log(&dir, 2, &[]);
        let mut merged = Merged::new(vec![first, second], true);
        assert_eq!(drain(&mut merged), "a");
        write(&mut one, "10:00:03", "c");
        write(&mut two, "10:00:02", "b");
        write!(two, "2026-12-18T10:00:04Z  INFO synod_runtime::links: to").unwrap();
        assert_eq!(drain(&mut merged), "b c");
        writeln!(two, "rn").unwrap();
        assert_eq!(drain(&mut merged), "torn");
        assert!(merged.may_grow());
    }

    #[test]
    fn the_end_of_a_long_file_is_near() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node1.log");
        let mut file = io::BufWriter::new(File::create(&path).unwrap());
        for second in 0..36_000 {
            let (hours, minutes) = (second / 3_600, second / 60 % 60);
            let clock = format!("{hours:02}:{minutes:02}:{:02}", second % 60);
            writeln!(file, "2026-12-18T{clock}Z  INFO synod_runtime::links: {second}").unwrap();
        }
        file.into_inner().unwrap();
        let mut source = Source::open(&path).unwrap();
        let end = source.end(&path).unwrap().unwrap();
        assert_eq!(end.to_string(), "2026-12-18T09:59:59.000000Z");
        for wanted in [35_990, 20_000, 5, 0] {
            let moment = Moment(source.begin.unwrap().0 + wanted * 1_000_000_000);
            source.skip_to(&path, moment).unwrap();
            let first: u64 = source.next(false).unwrap().unwrap().text.parse().unwrap();
            assert!(first <= wanted && wanted - first < 2_000, "{first} for {wanted}");
        }
    }
}
