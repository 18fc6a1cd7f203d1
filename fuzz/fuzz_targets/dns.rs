//! Fuzzes the DNS server of the cluster manager, without its registry. Every decoded query must get
//! a response that fits its transport, repeats the question, and is not itself taken for a query.
#![no_main]

#[path = "../../services/tasks/server/src/dns/message.rs"]
mod message;

use std::net::Ipv4Addr;

use libfuzzer_sys::fuzz_target;
use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, ResourceRecord, TYPE};
use synod_fuzz::{heap, input};

use message::{MAX_QUERY_BYTES, Subject, Transport};

const DOMAIN: &str = "apps.test";

fuzz_target!(init: input::write_seeds(seeds), |bytes: &[u8]| {
    if let Some(refusal) = message::format_error(bytes) {
        assert_eq!(message::format_error(&refusal), None, "a refusal gets no response");
    }
    let bytes = &mut bytes[..bytes.len().min(MAX_QUERY_BYTES)].to_vec()[..];
    let Some(query) = heap::within(2 << 20, move || message::parse_query(bytes)) else { return };
    if let Ok(question) = message::question(&query) {
        check_subject(&question.qname);
    }
    check_response(&query, Transport::Udp);
    check_response(&query, Transport::Tcp);
});

/// Only one name, in any case of its letters, may stand for a subject.
fn check_subject(name: &Name<'_>) {
    let expected = match message::subject(name, DOMAIN) {
        Subject::Apex => DOMAIN.to_owned(),
        Subject::Address(ip) => format!("{}.addr.{DOMAIN}", message::hex(ip)),
        Subject::Service(app) if is_plain(&app) => format!("_{app}._tcp.{DOMAIN}"),
        Subject::App(app) if is_plain(&app) => format!("{app}.{DOMAIN}"),
        _ => return,
    };
    assert_eq!(name.to_string().to_ascii_lowercase(), expected);
}

/// Whether the text of a name shows this label without escapes.
fn is_plain(label: &str) -> bool {
    !label.contains(['.', '\\'])
}

fn check_response(query: &Packet<'_>, transport: Transport) {
    let mut response = message::begin_response(query);
    match message::question(query) {
        // The id chooses the number of answers. More than 30 exceed a small datagram.
        Ok(question) => response.answers.extend((0..query.id() % 40).map(|number| {
            let data = RData::A(Ipv4Addr::from_bits(number.into()).into());
            ResourceRecord::new(question.qname.clone(), CLASS::IN, 1, data)
        })),
        Err(code) => *response.rcode_mut() = code,
    }
    let answer_count = response.answers.len();
    let max_bytes = message::max_bytes(query, transport);
    let mut bytes = message::encode(response, max_bytes).expect("a response without records fits");
    assert!(bytes.len() <= max_bytes);
    let is_query = message::parse_query(&mut bytes.clone()).is_some();
    assert!(!is_query, "two servers would answer each other forever");

    let received = message::parse(&mut bytes).expect("a response can be decoded");
    assert_eq!(received.id(), query.id());
    assert_eq!(first_question(&received), first_question(query));
    assert_eq!(received.has_flags(PacketFlag::TRUNCATION), received.answers.len() < answer_count);
}

fn first_question(packet: &Packet<'_>) -> Option<(String, QTYPE, QCLASS)> {
    let question = packet.questions.first()?;
    Some((question.qname.to_string(), question.qtype, question.qclass))
}

fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (name, kind) in [
        ("apps.test", TYPE::SOA),
        ("Web.apps.test", TYPE::A),
        ("_web._tcp.apps.test", TYPE::SRV),
        ("0a000001.addr.apps.test", TYPE::A),
        ("fd000000000000000000000000000001.addr.apps.test", TYPE::AAAA),
        ("other.test", TYPE::TXT),
    ] {
        let mut query = Packet::new_query(39);
        let name = Name::new_unchecked(name);
        query.questions.push(Question::new(name.clone(), kind.into(), CLASS::IN.into(), false));
        seeds.push(query.build_bytes_vec().unwrap());

        // The second seed has EDNS, and a record whose name is compressed.
        *query.opt_mut() = Some(OPT { opt_codes: Vec::new(), udp_packet_size: 600, version: 0 });
        let data = RData::A(Ipv4Addr::LOCALHOST.into());
        query.additional_records.push(ResourceRecord::new(name, CLASS::IN, 1, data));
        seeds.push(query.build_bytes_vec_compressed().unwrap());
    }
    seeds
}
