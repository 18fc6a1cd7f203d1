//! The syntax of Java's files of properties, and of Java's numbers.

/// The characters that Java skips before a key and around its separator.
const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// The keys and values of a file, in its order, and with their escapes.
pub(super) fn entries(text: &str) -> Vec<(String, String)> {
    let text = text.replace("\r\n", "\n");
    let mut lines = text.split(['\n', '\r']).map(|line| line.trim_start_matches(BLANKS));
    let mut entries = Vec::new();
    while let Some(first) = lines.next() {
        if first.is_empty() || first.starts_with(['#', '!']) {
            continue;
        }
        // A backslash continues the line only as its very last character.
        let mut line = first.to_owned();
        while (line.len() - line.trim_end_matches('\\').len()) % 2 == 1 {
            line.pop();
            line += lines.next().unwrap_or_default();
        }

        let mut is_escaped = false;
        let end = line.find(|letter| {
            let ends_key = !is_escaped && (matches!(letter, '=' | ':') || BLANKS.contains(&letter));
            is_escaped = !is_escaped && letter == '\\';
            ends_key
        });
        let (key, rest) = line.split_at(end.unwrap_or(line.len()));
        let rest = rest.trim_start_matches(BLANKS);
        entries.push((key.into(), rest.strip_prefix(['=', ':']).unwrap_or(rest).into()));
    }
    entries
}

/// Resolves the escapes, and trims the result as ZooKeeper does. `None` if a `\u` is malformed.
pub(super) fn unescape(text: &str) -> Option<String> {
    let mut units = Vec::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        let letter = match (letter == '\\').then(|| letters.next()).flatten() {
            None => letter,
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\x0c',
            Some('u') => {
                let digit = |unit: u16, _| Some(unit << 4 | letters.next()?.to_digit(16)? as u16);
                units.push((0..4).try_fold(0, digit)?);
                continue;
            }
            Some(other) => other,
        };
        units.extend_from_slice(letter.encode_utf16(&mut [0; 2]));
    }
    // Java does not trim Unicode's other spaces, such as the non-breaking one.
    Some(String::from_utf16(&units).ok()?.trim_matches(|letter| letter <= ' ').into())
}

/// Decodes bytes as ISO 8859-1, which Java assumes for the file.
pub(super) fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// Reads the number in a system property, which may be hexadecimal or octal.
pub(super) fn decode(text: &str) -> Option<i64> {
    let prefixes = [("0x", 16), ("0X", 16), ("#", 16), ("0", 8)];
    let prefixed = prefixes.into_iter().find_map(|(prefix, radix)| {
        Some((text.strip_prefix(prefix).filter(|digits| !digits.is_empty())?, radix))
    });
    let (digits, radix) = prefixed.unwrap_or((text, 10));
    i64::from_str_radix(digits, radix).ok()
}
