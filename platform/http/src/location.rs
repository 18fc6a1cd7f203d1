//! The `Location` header of redirects.

use std::fmt::Write;

/// Percent-encodes the bytes of a request's path or query that a URI may not contain. Existing escapes
/// are kept.
///
/// Some clients send raw UTF-8 but read headers as Latin-1, so a redirect that echoed their request
/// would lead them to another name.
#[must_use]
pub fn escape_target(target: &str) -> String {
    let mut escaped = String::with_capacity(target.len());
    for byte in target.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:@/?%".contains(&byte) {
            escaped.push(byte.into());
        } else {
            write!(escaped, "%{byte:02X}").expect("writing to a string cannot fail");
        }
    }
    escaped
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
