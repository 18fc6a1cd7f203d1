//! Breaks text into lines whose width is known without measuring a font.

/// Width of one column of a 12-pixel monospace font, in tenths of a pixel. The common fonts need
/// 66 to 73.
const COLUMN_TENTHS: usize = 74;

/// Distance between two lines, in pixels.
pub(super) const LINE_HEIGHT: usize = 16;

/// Lines of monospace text.
pub(super) struct Wrapped {
    pub(super) lines: Vec<String>,
}

impl Wrapped {
    /// Breaks `text` at newlines, spaces and commas, and inside a word that is longer than `max_columns`. Beyond
    /// `max_lines`, a last line counts the remaining characters.
    pub(super) fn new(text: &str, max_columns: usize, max_lines: usize) -> Self {
        let mut lines = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() && lines.len() < max_lines {
            let (line, after) = rest.split_at(line_end(rest, max_columns));
            lines.push(line.trim_end().to_owned());
            rest = after.trim_start();
        }
        if !rest.is_empty() {
            lines.push(format!("… and {} more characters", rest.chars().count()));
        }
        Self { lines }
    }

    /// The width of the longest line, in pixels.
    pub(super) fn width(&self) -> usize {
        self.lines.iter().map(|line| width(line)).max().unwrap_or(0)
    }

    /// The height of all lines, in pixels.
    pub(super) fn height(&self) -> usize {
        self.lines.len() * LINE_HEIGHT
    }
}

/// The width of one line, in pixels.
pub(super) fn width(line: &str) -> usize {
    (line.chars().map(columns).sum::<usize>() * COLUMN_TENTHS).div_ceil(10)
}

/// The byte offset at which the first line of `text` ends.
fn line_end(text: &str, max_columns: usize) -> usize {
    let (mut used, mut last_break) = (0, None);
    for (offset, character) in text.char_indices() {
        if character == '\n' {
            return offset;
        }
        if character.is_whitespace() || text[..offset].ends_with(',') {
            last_break = Some(offset);
        }
        used += columns(character);
        if used > max_columns {
            return last_break.unwrap_or(offset);
        }
    }
    text.len()
}

/// The columns reserved for a character. Other scripts and emoji come from wider fallback fonts.
fn columns(character: char) -> usize {
    match character {
        '\0'..='\u{52f}' | '→' | '…' => 1,
        '\u{530}'..='\u{ffff}' => 2,
        _ => 3,
    }
}
