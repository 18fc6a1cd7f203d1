//! Escaping of text for HTML and SVG.

use std::fmt::{self, Display, Write};

/// Text that is escaped when it is displayed. The result is safe inside an element and inside an
/// attribute in double quotes.
///
/// Control characters other than tab and line breaks become spaces, because XML forbids most of them.
#[derive(Clone, Copy, Debug)]
pub struct Escaped<'a>(pub &'a str);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| match character {
            '&' => f.write_str("&amp;"),
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '"' => f.write_str("&quot;"),
            '\t' | '\n' | '\r' => f.write_char(character),
            _ if character.is_control() => f.write_char(' '),
            _ => f.write_char(character),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_control_characters_are_replaced() {
        let escaped = Escaped("<a href=\"x\">&é\0\n").to_string();
        assert_eq!(escaped, "&lt;a href=&quot;x&quot;&gt;&amp;é \n");
    }
}
