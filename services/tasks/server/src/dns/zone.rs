//! The records of apps.
//!
//! | name | type | data |
//! |---|---|---|
//! | `APP.DOMAIN` | A, AAAA | machines that accept connections at the app's fixed port, or else at an instance's port |
//! | `APP.DOMAIN`, `_APP._tcp.DOMAIN` | SRV | the ready instances that their agents confirm, and that accept connections |
//! | `HEX.addr.DOMAIN` | A, AAAA | the address with these hexadecimal digits, as the target of an SRV record |

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures_util::future::join_all;
use simple_dns::rdata::{RData, SOA, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, QTYPE, RCODE, ResourceRecord, TYPE};
use synod_io::random;
use synod_runtime::{Handle, Oneshot};
use synod_tasks_core::routes::Target;
use synod_tasks_core::{App, Registry, Replicated, Standing, Text};

use super::message::{self, Subject, Transport, hex};
use crate::probes::Probes;

/// A cached answer must expire before the task that it names gets TERM, two seconds after it is unlisted.
const TTL_S: u32 = 1;
/// Maximum addresses that one query probes. A larger app answers with a random part.
const MAX_ADDRESSES: usize = 64;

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
    pub(super) async fn respond(&self, bytes: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let mut copy = bytes[..bytes.len().min(message::MAX_QUERY_BYTES)].to_vec();
        let Some(query) = message::parse_query(&mut copy) else {
            return message::format_error(bytes);
        };
        let mut response = message::begin_response(&query);
        let code = match message::question(&query) {
            Ok(question) => self.answer(&question.qname, question.qtype, &mut response).await,
            Err(code) => code,
        };
        *response.rcode_mut() = code;
        if matches!(code, RCODE::NoError | RCODE::NameError) {
            response.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
            // Resolvers take the lifetime of a negative answer from the SOA record (RFC 2308).
            response.name_servers.extend(response.answers.is_empty().then(|| self.soa()));
        }

        message::encode(response, message::max_bytes(&query, transport))
    }

    async fn answer<'a>(
        &'a self,
        name: &Name<'a>,
        kind: QTYPE,
        response: &mut Packet<'a>,
    ) -> RCODE {
        let (app, has_addresses) = match message::subject(name, &self.domain) {
            Subject::Foreign => return RCODE::Refused,
            Subject::Apex => {
                response.answers.extend((kind == QTYPE::TYPE(TYPE::SOA)).then(|| self.soa()));
                return RCODE::NoError;
            }
            Subject::Address(ip) => {
                response
                    .answers
                    .extend(is_of_kind(ip, kind).then(|| address_record(name.clone(), ip)));
                return RCODE::NoError;
            }
            Subject::Service(app) => (app, false),
            Subject::App(app) => (app, true),
            Subject::Unknown => return RCODE::NameError,
        };
        let app = app.as_str();

        let Some(registry) = self.group.look(Replicated::shared_registry).await else {
            return RCODE::ServerFailure;
        };
        // An earlier release has accepted names that differ only in case.
        let apps = registry.apps.iter().filter(|(known, _)| known.eq_ignore_ascii_case(app));
        let Some((_, app)) = apps.max_by_key(|(known, _)| is_spelled(known, name)) else {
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

/// Whether `name`, which is `APP.DOMAIN` or `_APP._tcp.DOMAIN`, has the app's own case.
fn is_spelled(app: &str, name: &Name<'_>) -> bool {
    name.as_bytes().next().is_some_and(|label| label.ends_with(app.as_bytes()))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_case_of_a_query_selects_one_of_two_apps() {
        for name in ["Shop.synod", "_Shop._tcp.synod"].map(Name::new_unchecked) {
            assert!(is_spelled("Shop", &name) && !is_spelled("shop", &name), "{name}");
        }
    }
}
