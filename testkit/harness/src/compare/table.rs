//! A result table, formatted as Markdown or JSON.

use std::fmt;

use serde_json::{Map, Value, json};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    pub title: &'static str,
    pub columns: Vec<String>,
    pub rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with this head, its columns as they are printed.
    pub(super) fn new(title: &'static str, head: &str) -> Self {
        let columns = head.split(" | ").map(str::to_owned).collect();
        Self { title, columns, rows: Vec::new() }
    }

    /// The rows as JSON objects. A time such as `2 D + S` becomes counts of delays and syncs.
    pub fn as_json(&self) -> Value {
        let keys: Vec<String> = self.columns.iter().map(|column| key(column)).collect();
        let object = |row: &Vec<String>| {
            let cells = keys.iter().cloned().zip(row.iter().map(|cell| value(cell)));
            Value::Object(cells.collect::<Map<_, _>>())
        };
        self.rows.iter().map(object).collect()
    }
}

/// Converts a heading to a JSON key: `messages/write` becomes `messages_per_write`.
pub fn key(heading: &str) -> String {
    let mut words = heading.to_lowercase().replace('\'', "");
    for what in ["s", "write"] {
        words = words.replace(&format!("/{what}"), &format!(" per {what}"));
    }
    let words = words.split(|letter: char| !letter.is_alphanumeric());
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("_")
}

fn value(cell: &str) -> Value {
    let number = |text: &str| serde_json::from_str(text).ok().filter(Value::is_number);
    if cell == "-" {
        return Value::Null;
    }
    // `2 D + S`: two delays and one sync.
    let time = cell.split(" + ").map(|part| match part.split_once(' ') {
        None if part == "S" => Some(("syncs".to_owned(), json!(1))),
        Some((count, "D")) => Some(("delays".to_owned(), number(count)?)),
        Some((count, "S")) => Some(("syncs".to_owned(), number(count)?)),
        Some(_) | None => None,
    });
    let time = time.collect::<Option<Map<_, _>>>().map(Value::Object);
    time.or_else(|| number(cell)).unwrap_or_else(|| json!(cell))
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| {} |", self.columns.join(" | "))?;
        writeln!(f, "{}|", "|---".repeat(self.columns.len()))?;
        self.rows.iter().try_for_each(|row| writeln!(f, "| {} |", row.join(" | ")))
    }
}

/// Formats `sum / count` with up to `digits` decimals, without trailing zeros.
pub(super) fn per(sum: u64, count: u64, digits: usize) -> String {
    let text = format!("{:.digits$}", sum as f64 / count as f64);
    match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text,
    }
}

/// Returns a percentile of sorted values.
pub(super) fn quantile<T: Copy>(sorted: &[T], percent: usize) -> T {
    sorted[(sorted.len() - 1) * percent / 100]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_the_same_for_people_and_for_programs() {
        let mut table = Table::new("Names", "node | the leader's | told after | syncs/write");
        table.rows.push(["1", "dies", "2.5 D + S", "0.62"].map(str::to_owned).into());
        table.rows.push(["2", "-", "4 D", "0"].map(str::to_owned).into());
        let head = "| node | the leader's | told after | syncs/write |\n|---|---|---|---|\n";
        let rows = "| 1 | dies | 2.5 D + S | 0.62 |\n| 2 | - | 4 D | 0 |\n";
        assert_eq!(table.to_string(), format!("{head}{rows}"));
        assert_eq!(
            table.as_json(),
            json!([
                { "node": 1, "the_leaders": "dies", "told_after": { "delays": 2.5, "syncs": 1 }, "syncs_per_write": 0.62 },
                { "node": 2, "the_leaders": null, "told_after": { "delays": 4 }, "syncs_per_write": 0 },
            ])
        );
    }

    #[test]
    fn numbers_have_no_trailing_zeros() {
        assert_eq!([per(60, 10, 1), per(64, 10, 1), per(1200, 1, 0)], ["6", "6.4", "1200"]);
        assert_eq!([0, 50, 90, 100].map(|percent| quantile(&[1, 2, 3], percent)), [1, 2, 2, 3]);
    }
}
