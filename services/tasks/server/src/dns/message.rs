//! Reads queries and encodes responses. The fuzz target `dns` compiles this file on its own.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use simple_dns::rdata::OPT;
use simple_dns::{CLASS, Name, OPCODE, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, TYPE};

/// The size of a response over UDP without EDNS (RFC 1035), and with it at most. The latter needs no fragments.
const UDP_BYTES: (u16, u16) = (512, 1_232);
/// A longer query is cut, and is then malformed. Responses announce this size.
pub(super) const MAX_QUERY_BYTES: usize = UDP_BYTES.1 as usize;
const HEADER_BYTES: usize = 12;
const MAX_LABEL_BYTES: u8 = 63;

#[derive(Clone, Copy)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// The meaning of a name. The names of apps are in small letters.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Subject {
    /// A name outside the domain.
    Foreign,
    /// The domain itself.
    Apex,
    /// `HEX.addr.DOMAIN`.
    Address(IpAddr),
    /// `_APP._tcp.DOMAIN`.
    Service(String),
    /// `APP.DOMAIN`.
    App(String),
    /// Any other name in the domain.
    Unknown,
}

/// Decodes a message, and may change `bytes`. `None` if it is no query.
pub(super) fn parse_query(bytes: &mut [u8]) -> Option<Packet<'_>> {
    parse(bytes).filter(|query| !query.has_flags(PacketFlag::RESPONSE))
}

/// The response to a query that cannot be decoded: its header with the code FORMERR. `None` if the
/// bytes are no query, because two servers would otherwise answer each other forever.
pub(super) fn format_error(bytes: &[u8]) -> Option<Vec<u8>> {
    const IS_RESPONSE: u8 = 0x80;
    const OPCODE_AND_RECURSION: u8 = 0x79;
    let header: &[u8; HEADER_BYTES] = bytes.first_chunk()?;
    if header[2] & IS_RESPONSE != 0 {
        return None;
    }

    let flags = IS_RESPONSE | header[2] & OPCODE_AND_RECURSION;
    let mut response = vec![header[0], header[1], flags, RCODE::FormatError as u8];
    response.resize(HEADER_BYTES, 0);
    Some(response)
}

/// Decodes a message, and may change `bytes`.
pub(super) fn parse(bytes: &mut [u8]) -> Option<Packet<'_>> {
    // The library refuses a question of a type that it does not know, such as TLSA. Such a question
    // needs an empty answer, or its client waits. So the library gets a known type in its place.
    let mut unknown = None;
    if let Some(field) = first_question_type(bytes) {
        let code = u16::from_be_bytes(*field);
        if QTYPE::try_from(code).is_err() {
            unknown = Some(QTYPE::TYPE(TYPE::Unknown(code)));
            *field = u16::from(TYPE::A).to_be_bytes();
        }
    }

    let version = edns_field(bytes).map(|[_, version, ..]| *version);

    let mut message = Packet::parse(bytes).ok()?;
    if let (Some(version), Some(opt)) = (version, message.opt_mut()) {
        opt.version = version;
    }
    if let (Some(kind), Some(question)) = (unknown, message.questions.first_mut()) {
        question.qtype = kind;
    }
    Some(message)
}

/// The type field of the first question.
fn first_question_type(bytes: &mut [u8]) -> Option<&mut [u8; 2]> {
    let offset = after_name(bytes, HEADER_BYTES).filter(|_| number_at(bytes, 4) != Some(0))?;
    bytes.get_mut(offset..)?.first_chunk_mut()
}

/// The TTL of the OPT record: the extended code, the version, and two bytes of flags (RFC 6891,
/// 6.1.3). The library reads and writes the first two at the place of the flags.
fn edns_field(bytes: &mut [u8]) -> Option<&mut [u8; 4]> {
    let mut offset = HEADER_BYTES;
    for _ in 0..number_at(bytes, 4)? {
        // A question has a type and a class.
        offset = after_name(bytes, offset)? + 4;
    }
    loop {
        // A record also has a TTL, and data after its length.
        offset = after_name(bytes, offset)?;
        if number_at(bytes, offset)? == u16::from(TYPE::OPT) {
            return bytes.get_mut(offset + 4..)?.first_chunk_mut();
        }
        offset += 10 + usize::from(number_at(bytes, offset + 8)?);
    }
}

fn number_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_be_bytes(*bytes.get(offset..)?.first_chunk()?))
}

/// The end of the name that begins at `offset`.
fn after_name(bytes: &[u8], mut offset: usize) -> Option<usize> {
    loop {
        match *bytes.get(offset)? {
            0 => return Some(offset + 1),
            length @ 1..=MAX_LABEL_BYTES => offset += 1 + usize::from(length),
            // A pointer to the rest of the name.
            _ => return Some(offset + 2),
        }
    }
}

/// The only question of a query, or the code with which the query is refused.
pub(super) fn question<'q, 'a>(query: &'q Packet<'a>) -> Result<&'q Question<'a>, RCODE> {
    // The parser has taken the first OPT record out. A second is an error (RFC 6891, 6.1.1).
    let has_second_opt =
        query.additional_records.iter().any(|record| record.rdata.type_code() == TYPE::OPT);
    match &query.questions[..] {
        _ if has_second_opt => Err(RCODE::FormatError),
        _ if query.opt().is_some_and(|opt| opt.version > 0) => Err(RCODE::BADVERS),
        _ if query.opcode() != OPCODE::StandardQuery => Err(RCODE::NotImplemented),
        [question] if question.qclass == QCLASS::CLASS(CLASS::IN) => Ok(question),
        [_] => Err(RCODE::Refused),
        _ => Err(RCODE::FormatError),
    }
}

/// Finds the meaning of `name`. `domain` is in small letters, without a final dot.
pub(super) fn subject(name: &Name<'_>, domain: &str) -> Subject {
    // Labels are compared one by one, because a label may contain a dot.
    let lowercase = |label: &[u8]| String::from_utf8_lossy(label).to_ascii_lowercase();
    let owned: Vec<String> = name.as_bytes().map(lowercase).collect();
    let labels: Vec<&str> = owned.iter().map(String::as_str).collect();
    let domain: Vec<&str> = domain.split('.').collect();
    let Some(inner) = labels.strip_suffix(domain.as_slice()) else { return Subject::Foreign };

    match *inner {
        [] => Subject::Apex,
        [digits, "addr"] => parse_hex(digits).map_or(Subject::Unknown, Subject::Address),
        [service, "_tcp"] if service.starts_with('_') => Subject::Service(service[1..].into()),
        [app] => Subject::App(app.into()),
        _ => Subject::Unknown,
    }
}

/// A response to `query` that has no records yet.
pub(super) fn begin_response<'a>(query: &Packet<'a>) -> Packet<'a> {
    let mut response = Packet::new_reply(query.id());
    *response.opcode_mut() = query.opcode();
    response.questions.extend(query.questions.first().cloned());
    if query.has_flags(PacketFlag::RECURSION_DESIRED) {
        response.set_flags(PacketFlag::RECURSION_DESIRED);
    }
    *response.opt_mut() = query.opt().map(|_| OPT {
        opt_codes: Vec::new(),
        udp_packet_size: UDP_BYTES.1,
        version: 0,
    });

    response
}

/// Maximum size of the response to `query`.
pub(super) fn max_bytes(query: &Packet<'_>, transport: Transport) -> usize {
    let max_bytes = match transport {
        Transport::Udp => {
            query.opt().map_or(0, |opt| opt.udp_packet_size).clamp(UDP_BYTES.0, UDP_BYTES.1)
        }
        Transport::Tcp => u16::MAX,
    };
    max_bytes.into()
}

/// Encodes a response, with as many records as fit.
pub(super) fn encode(mut response: Packet<'_>, max_bytes: usize) -> Option<Vec<u8>> {
    loop {
        let mut bytes = response.build_bytes_vec_compressed().ok()?;
        if response.rcode() == RCODE::BADVERS {
            *edns_field(&mut bytes)? = [RCODE::BADVERS as u8 >> 4, 0, 0, 0];
        }
        if bytes.len() <= max_bytes {
            return Some(bytes);
        }
        // Additional records may be left out silently (RFC 2181, 9). For a missing answer, TC sends the client to TCP.
        if response.additional_records.pop().is_none() {
            response.answers.pop()?;
            response.set_flags(PacketFlag::TRUNCATION);
        }
    }
}

/// The label that stands for an address.
pub(super) fn hex(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => format!("{:08x}", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
    }
}

fn parse_hex(digits: &str) -> Option<IpAddr> {
    match digits.len() {
        // `from_str_radix` accepts a sign.
        _ if digits.starts_with('+') => None,
        8 => Some(Ipv4Addr::from_bits(u32::from_str_radix(digits, 16).ok()?).into()),
        32 => Some(Ipv6Addr::from_bits(u128::from_str_radix(digits, 16).ok()?).into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use simple_dns::Label;

    use super::*;

    fn subject_of(labels: &[&str]) -> Subject {
        let labels = labels.iter().map(|label| Label::new_unchecked(label.as_bytes()));
        subject(&Name::new_with_labels(&Vec::from_iter(labels)), "apps.test")
    }

    #[test]
    fn a_dot_within_a_label_separates_nothing() {
        assert_eq!(subject_of(&["Web", "apps", "TEST"]), Subject::App("web".into()));
        assert_eq!(subject_of(&["web.apps", "test"]), Subject::Foreign);
    }

    #[test]
    fn a_question_of_an_unknown_type_is_repeated_in_the_response() {
        // Type 52 is TLSA.
        let asked = b"\x03web\x04apps\x04test\0\0\x34\0\x01";
        let mut bytes = [&[0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0], &asked[..]].concat();
        let query = parse_query(&mut bytes).unwrap();
        assert_eq!(question(&query).unwrap().qtype, QTYPE::TYPE(TYPE::Unknown(52)));
        assert_eq!(encode(begin_response(&query), 512).unwrap()[HEADER_BYTES..], asked[..]);
    }

    #[test]
    fn only_an_edns_version_above_0_gets_badvers() {
        let message = |flags: u8, ttl: [u8; 4]| {
            let header = [0, 7, flags, 0, 0, 1, 0, 0, 0, 0, 0, 1];
            [&header[..], b"\x03web\0\0\x01\0\x01", b"\0\0\x29\x04\xd0", &ttl, &[0, 0]].concat()
        };
        // The flag DO is where the library looks for the version.
        let mut with_flag = message(0, [0, 0, 0x80, 0]);
        assert!(question(&parse_query(&mut with_flag).unwrap()).is_ok());

        let mut bytes = message(0, [0, 1, 0, 0]);
        let query = parse_query(&mut bytes).unwrap();
        let mut response = begin_response(&query);
        *response.rcode_mut() = question(&query).unwrap_err();
        assert_eq!(encode(response, 512).unwrap(), message(0x80, [1, 0, 0, 0]));
    }

    #[test]
    fn a_second_opt_record_is_a_format_error() {
        let header = [0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 2];
        let opt = b"\0\0\x29\x04\xd0\0\0\0\0\0\0";
        let mut bytes = [&header[..], b"\x03web\0\0\x01\0\x01", opt, opt].concat();
        assert_eq!(question(&parse_query(&mut bytes).unwrap()).unwrap_err(), RCODE::FormatError);
    }

    #[test]
    fn an_address_has_only_digits() {
        let address = Subject::Address(Ipv4Addr::new(10, 0, 0, 1).into());
        assert_eq!(subject_of(&["0a000001", "addr", "apps", "test"]), address);
        assert_eq!(subject_of(&["+a000001", "addr", "apps", "test"]), Subject::Unknown);
    }
}
