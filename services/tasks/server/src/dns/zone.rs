//! The records of apps.
//!
//! | name | type | data |
//! |---|---|---|
//! | `APP.DOMAIN` | A, AAAA | machines that accept connections at the app's fixed port, or else at an instance's port |
//! | `APP.DOMAIN`, `_APP._tcp.DOMAIN` | SRV | the ready instances that their agents confirm, and that accept connections |
//! | `HEX.addr.DOMAIN` | A, AAAA | the address with these hexadecimal digits, as the target of an SRV record |

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures_util::future::join_all;
use simple_dns::rdata::{OPT, RData, SOA, SRV};
use simple_dns::{
    CLASS, Name, OPCODE, Packet, PacketFlag, QCLASS, QTYPE, RCODE, ResourceRecord, TYPE,
};
use synod_io::random;
use synod_runtime::{Handle, Oneshot};
use synod_tasks_core::routes::Target;
use synod_tasks_core::{App, Registry, Replicated, Standing, Text};

use crate::probes::Probes;

/// A cached answer must expire before the task that it names gets TERM, two seconds after it is unlisted.
const TTL_S: u32 = 1;
/// Maximum addresses that one query probes. A larger app answers with a random part.
const MAX_ADDRESSES: usize = 64;
/// The size of a response over UDP without EDNS (RFC 1035), and with it at most. The latter needs no fragments.
const UDP_BYTES: (u16, u16) = (512, 1_232);

#[derive(Clone, Copy)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

pub(super) struct Zone {
    /// In small letters, without a final dot.
    domain: String,
    group: Handle<Replicated, Oneshot<Replicated>>,
    probes: Probes,
}

impl Zone {
    pub(super) fn new(
        domain: &str,
        group: Handle<Replicated, Oneshot<Replicated>>,
        probes: Probes,
    ) -> Self {
        Self { domain: domain.trim_end_matches('.').to_ascii_lowercase(), group, probes }
    }

    /// The response to a message; `None` if it is no query.
    pub(super) async fn respond(&self, message: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let query =
            Packet::parse(message).ok().filter(|query| !query.has_flags(PacketFlag::RESPONSE))?;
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

        let code = match &query.questions[..] {
            _ if query.opcode() != OPCODE::StandardQuery => RCODE::NotImplemented,
            [question] if question.qclass == QCLASS::CLASS(CLASS::IN) => {
                self.answer(&question.qname, question.qtype, &mut response).await
            }
            [_] => RCODE::Refused,
            _ => RCODE::FormatError,
        };
        *response.rcode_mut() = code;
        if matches!(code, RCODE::NoError | RCODE::NameError) {
            response.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
            // Resolvers take the lifetime of a negative answer from the SOA record (RFC 2308).
            response.name_servers.extend(response.answers.is_empty().then(|| self.soa()));
        }

        let max_bytes = match transport {
            Transport::Udp => {
                query.opt().map_or(0, |opt| opt.udp_packet_size).clamp(UDP_BYTES.0, UDP_BYTES.1)
            }
            Transport::Tcp => u16::MAX,
        };
        encode(response, max_bytes.into())
    }

    async fn answer<'a>(
        &'a self,
        name: &Name<'a>,
        kind: QTYPE,
        response: &mut Packet<'a>,
    ) -> RCODE {
        let text = name.to_string().to_ascii_lowercase();
        let Some(inner) =
            text.strip_suffix(&self.domain).filter(|rest| rest.is_empty() || rest.ends_with('.'))
        else {
            return RCODE::Refused;
        };
        let (app, has_addresses) = match inner.split_terminator('.').collect::<Vec<_>>()[..] {
            [] => {
                response.answers.extend((kind == QTYPE::TYPE(TYPE::SOA)).then(|| self.soa()));
                return RCODE::NoError;
            }
            [digits, "addr"] => {
                let Some(ip) = parse_hex(digits) else { return RCODE::NameError };
                response
                    .answers
                    .extend(is_of_kind(ip, kind).then(|| address_record(name.clone(), ip)));
                return RCODE::NoError;
            }
            [service, "_tcp"] if service.starts_with('_') => (&service[1..], false),
            [app] => (app, true),
            _ => return RCODE::NameError,
        };

        let Some(registry) = self.group.look(Replicated::shared_registry).await else {
            return RCODE::ServerFailure;
        };
        let mut apps =
            registry.apps.values().filter(|known| known.spec.name.eq_ignore_ascii_case(app));
        let Some(app) = apps.next_back() else {
            return match app {
                // NXDOMAIN would also deny the names below these (RFC 8020).
                "addr" | "_tcp" => RCODE::NoError,
                // A node without a leader may be behind. The resolver then asks the next server.
                _ if self.group.status().log.leader.is_none() => RCODE::ServerFailure,
                _ => RCODE::NameError,
            };
        };

        match kind {
            QTYPE::TYPE(TYPE::SRV) => {
                for (ip, port) in self.answering(registry.ready_targets(app).collect()).await {
                    let target = Name::new_unchecked(&format!("{}.addr.{}", hex(ip), self.domain))
                        .into_owned();
                    let service = SRV { priority: 1, weight: 1, port, target: target.clone() };
                    response.answers.push(ResourceRecord::new(
                        name.clone(),
                        CLASS::IN,
                        TTL_S,
                        RData::SRV(service),
                    ));
                    if response.additional_records.iter().all(|known| known.name != target) {
                        response.additional_records.push(address_record(target, ip));
                    }
                }
            }
            QTYPE::TYPE(TYPE::A | TYPE::AAAA) | QTYPE::ANY if has_addresses => {
                let mut seen = BTreeSet::new();
                let ips = self.machines(&registry, app).await.into_iter().map(|(ip, _)| ip);
                let ips = ips.filter(|ip| is_of_kind(*ip, kind) && seen.insert(*ip));
                response.answers.extend(ips.map(|ip| address_record(name.clone(), ip)));
            }
            _ => {}
        }
        RCODE::NoError
    }

    /// The machines to which the clients of an app should connect.
    async fn machines(&self, registry: &Registry, app: &App) -> Vec<(IpAddr, u16)> {
        let instances: Vec<_> = registry.ready_targets(app).collect();
        let Some(port) = app.options().port else { return self.answering(instances).await };
        let fixed_port = |host: &Text| Target::unconfirmed(host.clone(), port);
        // The machines of instances come first, because a drained machine has none and may be switched off.
        let hosts: BTreeSet<_> = instances.iter().map(|target| fixed_port(&target.host)).collect();
        let found = self.answering(hosts.into_iter().collect()).await;
        if !found.is_empty() {
            return found;
        }
        // Any agent holds a connection until an instance is ready.
        let agents = registry.agents.values().filter(|agent| agent.standing == Standing::Admitted);
        self.answering(agents.map(|agent| fixed_port(&agent.info.hostname)).collect()).await
    }

    /// Returns the addresses that accept connections, in a random order.
    ///
    /// This node's registry may be of any age, so each agent that can must confirm its addresses. That
    /// does not depend on the feature level, which a node that starts without a majority does not know.
    async fn answering(&self, mut addresses: Vec<Target>) -> Vec<(IpAddr, u16)> {
        let first = random::u64() as usize % addresses.len().max(1);
        addresses.rotate_left(first);
        addresses.truncate(MAX_ADDRESSES);
        let probes = addresses
            .iter()
            .map(async |target| Some((self.probes.reach(target).await?, target.claim.port)));
        join_all(probes).await.into_iter().flatten().collect()
    }

    fn soa(&self) -> ResourceRecord<'_> {
        let name = Name::new_unchecked(&self.domain);
        // No server transfers this zone, so only `minimum` has an effect.
        let soa = SOA {
            mname: name.clone(),
            rname: name.clone(),
            serial: 1,
            refresh: 3_600,
            retry: 600,
            expire: 86_400,
            minimum: TTL_S,
        };
        ResourceRecord::new(name, CLASS::IN, TTL_S, RData::SOA(soa))
    }
}

/// Encodes a response, with as many records as fit.
fn encode(mut response: Packet<'_>, max_bytes: usize) -> Option<Vec<u8>> {
    loop {
        let bytes = response.build_bytes_vec_compressed().ok()?;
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

fn is_of_kind(ip: IpAddr, kind: QTYPE) -> bool {
    kind == QTYPE::ANY || kind == QTYPE::TYPE(if ip.is_ipv4() { TYPE::A } else { TYPE::AAAA })
}

fn address_record(name: Name<'_>, ip: IpAddr) -> ResourceRecord<'_> {
    let data = match ip {
        IpAddr::V4(ip) => RData::A(ip.into()),
        IpAddr::V6(ip) => RData::AAAA(ip.into()),
    };
    ResourceRecord::new(name, CLASS::IN, TTL_S, data)
}

fn hex(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => format!("{:08x}", ip.to_bits()),
        IpAddr::V6(ip) => format!("{:032x}", ip.to_bits()),
    }
}

fn parse_hex(digits: &str) -> Option<IpAddr> {
    match digits.len() {
        8 => Some(Ipv4Addr::from_bits(u32::from_str_radix(digits, 16).ok()?).into()),
        32 => Some(Ipv6Addr::from_bits(u128::from_str_radix(digits, 16).ok()?).into()),
        _ => None,
    }
}
