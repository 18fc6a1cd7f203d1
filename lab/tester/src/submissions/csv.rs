//! Cells of a CSV table (RFC 4180) that a spreadsheet or a terminal shows as text.

use std::path::Path;

/// Spreadsheets evaluate a cell that starts with one of these, also in quotes. Some accept the wide forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Quotes a student's text. A formula gets a leading `'`, and control characters are escaped.
pub(super) fn text(text: &str) -> String {
    let mut cell = String::from('"');
    let mut may_start_cell = true;
    for character in text.chars() {
        if may_start_cell && FORMULA_STARTS.contains(&character) {
            cell.push('\'');
        }
        match character {
            '"' => cell.push_str("\"\""),
            '\n' => cell.push('\n'),
            _ if character.is_control() => cell.extend(character.escape_default()),
            _ => cell.push(character),
        }

        // In many countries, spreadsheets split at semicolons. They then miss our quotes, and start a
        // cell after each semicolon and line end.
        let is_padding = character.is_whitespace() || character == '"';
        may_start_cell = matches!(character, ';' | '\n') || may_start_cell && is_padding;
    }
    cell + "\""
}

/// The last part of a path. Bytes that are not UTF-8 become `\xNN`, so that two such names stay apart.
pub(super) fn file_name(path: &Path) -> String {
    let chunks = path.file_name().unwrap_or_default().as_encoded_bytes().utf8_chunks();
    chunks.map(|chunk| format!("{}{}", chunk.valid(), chunk.invalid().escape_ascii())).collect()
}
