//! Prints stored keys and values as lines of tab-separated fields.

use std::io::IsTerminal;

use clap::Args;

use crate::output::write_raw;

/// The flag of every command that lists keys and values.
#[derive(Args, Clone, Copy, Debug)]
pub struct EscapeArgs {
    /// Escape newlines, tabs, other control characters and backslashes, so that each entry is one
    /// line. Without it, only output to a terminal is escaped
    #[arg(long, conflicts_with = "json")]
    pub escape: bool,
}

impl EscapeArgs {
    /// Prints the fields as one line.
    pub fn print(self, fields: &[&[u8]]) {
        write_raw(&self.line(fields));
    }

    /// Formats the fields as one line for standard output, including its newline.
    pub fn line(self, fields: &[&[u8]]) -> Vec<u8> {
        let mut line = if self.escape || std::io::stdout().is_terminal() {
            let escaped: Vec<_> = fields.iter().map(|field| escape(field, self.escape)).collect();
            escaped.join("\t").into_bytes()
        } else {
            fields.join(&b'\t')
        };
        line.push(b'\n');
        line
    }
}

/// Escapes control characters and invalid UTF-8. Programs also need backslashes escaped to reverse
/// that, which would only clutter a terminal.
fn escape(bytes: &[u8], is_reversible: bool) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() || is_reversible && character == '\\' {
                text.extend(character.escape_debug());
            } else {
                text.push(character);
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_cannot_break_a_line_or_reach_the_terminal() {
        let field = b"a\nb\t\x1b[31m\\n caf\xc3\xa9\xff";
        assert_eq!(escape(field, true), r"a\nb\t\u{1b}[31m\\n café\xff");
        assert_eq!(escape(field, false), r"a\nb\t\u{1b}[31m\n café\xff");
    }
}
