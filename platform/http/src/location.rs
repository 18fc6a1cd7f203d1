//! The `Location` header of redirects.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The ASCII characters that RFC 3986 permits in neither a path nor a query.
const FORBIDDEN: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// Percent-encodes the bytes of a request's path or query that a URI may not contain. Existing escapes
/// are kept.
///
/// Some clients send raw UTF-8 but read headers as Latin-1, so a redirect that echoed their request
/// would lead them to another name.
pub fn escape_target(target: &str) -> String {
    utf8_percent_encode(target, FORBIDDEN).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_that_no_uri_has_are_escaped() {
        assert_eq!(escape_target("/city=München/{a}|"), "/city=M%C3%BCnchen/%7Ba%7D%7C");
        let escaped = "/M%C3%BCnchen/a+b?op=CREATE&user.name=ann";
        assert_eq!(escape_target(escaped), escaped);
    }
}
