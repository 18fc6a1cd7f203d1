//! The parser, on input that arrives whole and in pieces.

use synod_redis_client::encode;

use super::{Parser, ProtocolError, RequestLimits};

const LIMITS: RequestLimits = RequestLimits { bytes: 1_000, arguments: 20 };

/// Parses `input`, which arrives in pieces of `step` bytes. Arguments are joined with `|`.
fn parse_in_steps(input: &[u8], step: usize) -> Result<Vec<String>, ProtocolError> {
    let (mut parser, mut buffer, mut requests) = (Parser::default(), Vec::new(), Vec::new());
    for piece in input.chunks(step) {
        buffer.extend_from_slice(piece);
        while let Some(length) = parser.parse(&mut buffer, LIMITS)? {
            let joined = parser.with_arguments(&buffer, |args| args.join(&b'|'));
            requests.push(String::from_utf8_lossy(&joined).into_owned());
            buffer.drain(..length);
        }
    }
    Ok(requests)
}

/// Parses `input`, and checks that the result does not depend on how it arrives.
fn parse(input: impl AsRef<[u8]>) -> Result<Vec<String>, ProtocolError> {
    let input = input.as_ref();
    let whole = parse_in_steps(input, input.len().max(1));
    for step in [1, 2, 3, 7] {
        assert_eq!(parse_in_steps(input, step), whole, "{}", input.escape_ascii());
    }
    whole
}

#[test]
fn pipelined_requests_of_both_forms_are_parsed() {
    let (mut input, long) = (Vec::new(), "x".repeat(123));
    encode(&mut input, &["SET", "", "a\r\nb", "0123456789", &long]);
    input.extend_from_slice(b"\r\n*0\r\n*-1\r\n  GET \t k\nPING\r\n");
    encode(&mut input, &["k"; 10]);
    let first = format!("SET||a\r\nb|0123456789|{long}");
    let expected = [&first, "", "", "", "GET|k", "PING", "k|k|k|k|k|k|k|k|k|k"];
    assert_eq!(parse(input).unwrap(), expected);
}

#[test]
fn inline_commands_have_quotes_and_escapes() {
    let line = r#"SET "a b" 'it\'s\n' "\x41\n\"\xZ" "" k"ey""#;
    assert_eq!(parse(format!("{line}\r\n")).unwrap(), ["SET|a b|it's\\n|A\n\"xZ||key"]);
    for line in ["GET \"a\n", "GET 'a'b\n", "GET \"a\\\n"] {
        assert_eq!(parse(line), Err(ProtocolError::UnbalancedQuotes), "{line}");
    }
}

#[test]
fn bad_requests_are_refused_before_their_data_arrives() {
    for (input, error) in [
        ("*21\r\n", ProtocolError::ArgumentCount),
        ("*x\r\n", ProtocolError::ArgumentCount),
        ("*1\n", ProtocolError::ArgumentCount),
        ("*1111111111111111111111111", ProtocolError::ArgumentCount),
        ("*1\r\n$-1\r\n", ProtocolError::BulkLength),
        ("*1\r\n$\r\n", ProtocolError::BulkLength),
        ("*1\r\n$990\r\n", ProtocolError::TooLarge(1_000)),
        ("*1\r\n$9223372036854775807\r\n", ProtocolError::TooLarge(1_000)),
        ("*1\r\n:1\r\n", ProtocolError::ExpectedBulk(b':')),
        ("*1\r\n$1\r\nabc", ProtocolError::ExpectedLineEnd),
        (&"a".repeat(1_000), ProtocolError::InlineTooLarge),
    ] {
        assert_eq!(parse(input), Err(error), "{input}");
    }
}

#[test]
fn http_requests_are_refused_at_their_first_line() {
    for line in ["POST / HTTP/1.1", "GET /key HTTP/1.0", "DEL /key HTTP/1.1", "host: a:1"] {
        assert_eq!(parse(format!("{line}\r\n")), Err(ProtocolError::Http), "{line}");
    }
    assert_eq!(parse("SET version HTTP/1.1\r\nGET /key\r\n").unwrap().len(), 2);
}

#[test]
fn random_input_is_parsed_alike_however_it_arrives() {
    let pieces = ["*", "$", "1", "2", "-", "\r\n", "\n", "\"", "'", "\\", "x", " ", "*1\r\n$1\r\n"];
    let mut state = 1_u64;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        pieces[(state >> 33) as usize % pieces.len()]
    };
    let inputs = (0..3_000).map(|_| (0..10).map(|_| next()).collect::<String>());
    let accepted = inputs.filter(|input| parse(input).is_ok()).count();
    assert!((100..2_900).contains(&accepted), "{accepted}");
}
