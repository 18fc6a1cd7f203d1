//! Formats entries for the terminal: the time on the left, then one column per node. Faults and
//! entries without a node span all columns.

use std::fmt::Write;

use anstyle::{AnsiColor, Style};
use tracing::Level;

use crate::entry::Entry;
use crate::moment::Moment;
use crate::topic::Topic;

const GAP: usize = 2;
/// Minimum column width, even on a narrow terminal.
const MIN_COLUMN: usize = 16;
/// Maximum rows per entry in a column. Longer text is truncated.
const MAX_ROWS: usize = 4;

/// The format of timestamps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Clock {
    /// Seconds since this moment.
    Since(Moment),
    /// The time of day.
    Absolute,
}

/// A formatter with one column per node.
pub struct Columns {
    clock: Clock,
    width: usize,
    /// Number of rows after which the header is repeated.
    height: usize,
    nodes: Vec<String>,
    /// Rows written since the header. `None` if a header is due.
    rows: Option<usize>,
    /// The last timestamp written, which is not repeated.
    shown: String,
}

impl Columns {
    /// Creates a formatter for `width` characters per row and, optionally, `height` rows per page.
    pub fn new(clock: Clock, width: usize, height: Option<usize>) -> Self {
        let height = height.unwrap_or(usize::MAX);
        Self { clock, width, height, nodes: Vec::new(), rows: None, shown: String::new() }
    }

    /// Adds a column for this node, if it has none.
    pub fn add_node(&mut self, node: &str) {
        let order = |name: &str| (name.len(), name.to_owned());
        if let Err(index) = self.nodes.binary_search_by_key(&order(node), |node| order(node)) {
            self.nodes.insert(index, node.to_owned());
            self.rows = None;
        }
    }

    /// Appends the rows of an entry to `page`, preceded by the header if it is due.
    pub fn write(&mut self, entry: &Entry, page: &mut String) {
        if let Some(node) = &entry.node {
            self.add_node(node);
        }
        if self.rows.is_none_or(|rows| rows + MAX_ROWS > self.height) {
            self.head(page);
        }
        let mut time = entry.at.map_or(String::new(), |at| self.time(at));
        if time == self.shown {
            time.clear();
        } else {
            self.shown.clone_from(&time);
        }
        let style = match entry.level {
            Level::ERROR => AnsiColor::Red.on_default().bold(),
            Level::WARN => AnsiColor::Yellow.on_default().bold(),
            _ => entry.topic.style(),
        };
        let index = self.nodes.iter().position(|node| Some(node) == entry.node.as_ref());
        let (before, rows) = match index.filter(|_| entry.topic != Topic::Faults) {
            Some(index) => {
                let column = self.column();
                (index * (column + GAP), wrap(&entry.text, column, MAX_ROWS))
            }
            None => (0, self.across(entry)),
        };
        for (number, row) in rows.iter().enumerate() {
            let time = if number == 0 { &*time } else { "" };
            let margin = self.margin();
            let text = format!("{time:>margin$}{:1$}", "", GAP + before);
            writeln!(page, "{text}{style}{row}{style:#}").expect("writing to a string cannot fail");
        }
        self.rows = self.rows.map(|before| before + rows.len());
    }

    fn head(&mut self, page: &mut String) {
        let (margin, column, bold) = (self.margin(), self.column(), Style::new().bold());
        let names = self.nodes.iter().map(|node| format!("{node:column$}"));
        let names = names.collect::<Vec<_>>().join(&" ".repeat(GAP));
        let head = format!("{:>margin$}{:GAP$}{names}", "time", "");
        writeln!(page, "{bold}{}{bold:#}", head.trim_end())
            .expect("writing to a string cannot fail");
        self.rows = Some(1);
        self.shown.clear();
    }

    /// Formats an entry that spans all columns: a fault, or one without a node.
    fn across(&self, entry: &Entry) -> Vec<String> {
        let name = entry.node.as_ref().map_or(String::new(), |node| format!("{node}: "));
        let width = self.width.saturating_sub(self.margin() + GAP).max(MIN_COLUMN);
        if entry.topic != Topic::Faults {
            return wrap(&format!("{name}{}", entry.text), width, usize::MAX);
        }
        let text = format!("── {name}{} ", entry.text.trim());
        let mut rows = wrap(&text, width, usize::MAX);
        if let [only] = &mut rows[..] {
            let length = only.chars().count() + 1;
            *only += &format!(" {}", "─".repeat(width.saturating_sub(length)));
        }
        rows
    }

    fn column(&self) -> usize {
        let nodes = self.nodes.len().max(1);
        let room = self.width.saturating_sub(self.margin() + nodes * GAP);
        (room / nodes).max(MIN_COLUMN)
    }

    fn margin(&self) -> usize {
        match self.clock {
            Clock::Since(_) => 12,
            Clock::Absolute => 15,
        }
    }

    fn time(&self, at: Moment) -> String {
        match self.clock {
            Clock::Absolute => at.clock(),
            Clock::Since(begin) => {
                let since = at.since(begin);
                format!("{}.{:06}", since.as_secs(), since.subsec_micros())
            }
        }
    }
}

/// Wraps text into at most `max_rows` rows, between words if possible. Engine effects and
/// continuation rows are indented.
fn wrap(text: &str, width: usize, max_rows: usize) -> Vec<String> {
    let indent = (text.len() - text.trim_start().len()) / 2;
    let (mut rows, mut rest) = (Vec::new(), text.trim());
    loop {
        let indent = indent + if rows.is_empty() { 0 } else { 2 };
        let room = width.saturating_sub(indent).max(2);
        let Some((end, next)) = rest.char_indices().nth(room) else {
            rows.push(format!("{:indent$}{rest}", ""));
            return rows;
        };
        if rows.len() + 1 == max_rows {
            let kept: String = rest.chars().take(room - 1).collect();
            rows.push(format!("{:indent$}{kept}…", ""));
            return rows;
        }
        let blank = if next == ' ' { Some(end) } else { rest[..end].rfind(' ') };
        let end = blank.filter(|blank| *blank > end / 2).unwrap_or(end);
        rows.push(format!("{:indent$}{}", "", rest[..end].trim_end()));
        rest = rest[end..].trim_start();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Writer;

    fn page(clock: Clock, width: usize, height: Option<usize>, lines: &str) -> String {
        let mut columns = Columns::new(clock, width, height);
        let mut page = String::new();
        ["n10", "n2"].into_iter().for_each(|node| columns.add_node(node));
        for line in lines.lines() {
            columns.write(&Writer::Simulation.read(line, None), &mut page);
        }
        anstream::adapter::strip_str(&page).to_string()
    }

    const TRACE: &str = "\
   1.000000500 n2   timer Election
   1.000000500 n2       send others now PreVote t1 last 0@0
   1.002000000 n10  n2 says PreVote t1 last 0@0
   1.002000000 n10      send n2 now PreVoteReply t1 yes
   2.500000000      partition from others: [n2]
   3.000000000 n2   crash: 1 records lost, 2 left
   3.000000000 n2   request #1 Propose(b\"abcdefghijklmnopqrstuvwxyz abcdefghijklmnopqrstuvwxyz abcdefghijklmnopqrstuvwxyz\")
";

    const PAGE: &str = r#"
        time  n2                          n10
    1.000000  timer Election
                send others now PreVote
                  t1 last 0@0
    1.002000                              n2 says PreVote t1 last
                                            0@0
                                            send n2 now PreVoteReply
                                              t1 yes
    2.500000  ── partition from others: [n2] ───────────────────────
    3.000000  ── n2: crash: 1 records lost, 2 left ─────────────────
              request #1 Propose(b"abcde
                fghijklmnopqrstuvwxyz
                abcdefghijklmnopqrstuvwx
                yz abcdefghijklmnopqrst…
"#;

    #[test]
    fn each_node_has_a_column_and_faults_go_across() {
        let page = page(Clock::Since(Moment(0)), 68, None, TRACE);
        assert_eq!(page, PAGE.trim_start_matches('\n'));
    }

    #[test]
    fn the_names_come_again_on_each_page() {
        let page = page(Clock::Absolute, 60, Some(10), TRACE);
        let heads = page.lines().enumerate().filter(|(_, line)| line.contains("time  n2"));
        let heads: Vec<_> = heads.map(|(row, _)| row).collect();
        assert!(heads[0] == 0 && heads.len() > 1, "{page}");
        assert!(heads.windows(2).all(|heads| heads[1] - heads[0] <= 10), "{page}");
    }
}
