//! Parses the JSON of a request within a limit on its size in memory.

use serde::de::Error as _;
use serde_json::{Error, Value};

const MAX_TREE_BYTES: usize = 64 << 20;
/// Estimated memory of a value, with its key or the spare room of its list.
const VALUE_BYTES: usize = 64;
/// Estimated memory of the smallest list.
const LIST_BYTES: usize = 128;
/// Estimated memory of the smallest object: one node of a B-tree.
const OBJECT_BYTES: usize = 640;

/// Parses a request as a tree, which can take a hundred times the size of its text.
/// Fails if the text is not JSON, or the tree would take more than about 64 MiB.
pub fn parse_json(text: &[u8]) -> Result<Value, Error> {
    if tree_bytes(text) > MAX_TREE_BYTES {
        return Err(Error::custom("the request has too many elements"));
    }
    serde_json::from_slice(text)
}

fn tree_bytes(text: &[u8]) -> usize {
    let mut total = text.len();
    let mut is_in_string = false;
    let mut is_escaped = false;
    for byte in text {
        match (is_in_string, byte) {
            (true, _) if is_escaped => is_escaped = false,
            (true, b'\\') => is_escaped = true,
            (_, b'"') => is_in_string = !is_in_string,
            (false, b',') => total += VALUE_BYTES,
            (false, b'[') => total += LIST_BYTES,
            (false, b'{') => total += OBJECT_BYTES,
            _ => {}
        }
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_count_unless_they_are_within_a_string() {
        let objects = "{},".repeat(200_000);
        assert!(parse_json(format!(r#"["\"{objects}"]"#).as_bytes()).is_ok());
        assert!(parse_json(format!(r#"["\\",{objects}0]"#).as_bytes()).is_err());
    }
}
