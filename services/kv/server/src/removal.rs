//! Refuses the removal of a member that holds last copies, unless the request accepts their loss.
//!
//! Every port sends changes of members to the leader's client port, so the rule is enforced here.

use std::sync::Arc;
use std::time::Duration;

use synod_client::{Operator, Options};
use synod_consensus::{Change, Refusal, Role, Status};
use synod_engine::{NodeId, SmallMap};
use synod_http::{Caller, HttpServer};
use synod_kv_core::wire;
use synod_lifecycle::{AdminReply, AdminRequest, Departure};
use synod_runtime::{Call, Operation, Outcome, Reply};
use synod_tls::DENIED;

use crate::outbox::{Outbox, ReplyTo};
use crate::server::Shared;

/// Time that the other members have for their status. Clients wait two seconds for one attempt.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that the other members have for an answer. They give each service two seconds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

enum Objection {
    /// The change would lose data.
    Loss(String),
    /// The consequences are not known yet. Clients repeat the request.
    Undecided,
}

/// Checks and proposes `changes` in a task of its own, and answers request `id` into `outbox`.
pub(crate) fn spawn(
    shared: &Shared,
    outbox: &Arc<Outbox>,
    caller: &Caller,
    id: u64,
    changes: Vec<Change>,
) {
    shared.metrics.requests.inc();
    outbox.expect(1);
    let outbox = outbox.clone();
    let handle = shared.handle.clone();
    let options = Options { cluster: Some(shared.cluster), ..Options::default() };
    let addresses = shared.members().borrow().to_vec();
    let inquiry = Inquiry {
        services: shared.all_services().clone(),
        caller: caller.clone(),
        operator: Operator::new(addresses, options),
        log: handle.status().log,
    };

    tokio::spawn(async move {
        let refusal = match inquiry.log.role {
            Role::Follower | Role::Candidate => Refusal::NotLeader { leader: inquiry.log.leader },
            Role::Leader => match inquiry.check(&changes).await {
                // The answers may have counted on the copies of a node that has left meanwhile.
                Ok(()) if handle.status().log.members != inquiry.log.members => {
                    Refusal::ChangePending
                }
                Ok(()) => {
                    let operation = Operation::Change(changes);
                    let reply = ReplyTo::client(outbox, id);
                    return handle.call_all([Call::Operate { operation, reply }]);
                }
                // Clients show the reason of a denial, and do not repeat the request.
                Err(Objection::Loss(why)) => {
                    return outbox.answer(id, wire::Outcome::Denied(format!("{DENIED}: {why}")));
                }
                Err(Objection::Undecided) => Refusal::Busy,
            },
        };
        ReplyTo::client(outbox, id).operated(Outcome::Refused(refusal));
    });
}

/// The leader's means to ask all services about a departure.
struct Inquiry {
    services: HttpServer,
    caller: Caller,
    operator: Operator,
    log: Status,
}

impl Inquiry {
    async fn check(&self, changes: &[Change]) -> Result<(), Objection> {
        let members = &self.log.members;
        let holds_data = |node: &NodeId| members.contains(*node) && !members.is_arbiter(*node);
        let is_leaving = |node: &NodeId| changes.contains(&Change::Remove(*node));
        let nodes = members.iter().map(|member| member.node);
        let leaving = Vec::from_iter(nodes.filter(holds_data).filter(is_leaving));

        let mut verdict = Ok(());
        for node @ NodeId(id) in leaving.iter().copied() {
            for (service, answer) in self.departures(node).await {
                match answer {
                    Some(answer) if !answer.losses.is_empty() => {
                        return Err(Objection::Loss(format!(
                            "node {id} may hold the last copies of data in {service}. Run `synod \
                             members remove {id}`, which moves the data first, or gives it up with \
                             --accept-data-loss"
                        )));
                    }
                    // Each answer assumes that all other members stay.
                    Some(answer) if leaving.len() > 1 && answer.pending > 0 => {
                        return Err(Objection::Loss(format!(
                            "node {id} is not drained in {service}: remove one member at a time"
                        )));
                    }
                    None => verdict = Err(Objection::Undecided),
                    Some(_) => {}
                }
            }
        }
        verdict
    }

    /// Each service's answer to the departure of `node`; `None` if no member has one.
    async fn departures(&self, node: NodeId) -> SmallMap<String, Option<Departure>> {
        // Other members may lead a service, or host one that this node lacks.
        let nodes = self.operator.nodes(STATUS_TIMEOUT).await;
        let mut answers = self.services.departure(node, &self.caller).await;
        for service in nodes.services() {
            answers.entry(service.name.to_owned()).or_default();
        }

        if answers.values().any(Option::is_none) {
            let request = AdminRequest::Departure(node);
            for (from, reply) in self.operator.ask_all(&nodes, &request, ANSWER_TIMEOUT).await {
                if let (true, AdminReply::Departure(theirs)) =
                    (self.log.members.contains(from), reply)
                {
                    answers.extend(theirs.into_iter().filter(|(_, answer)| answer.is_some()));
                }
            }
        }

        // A service that has not followed an earlier removal still counts that node's copies.
        for service in nodes.services() {
            let lags =
                service.log.members.iter().any(|member| !self.log.members.contains(member.node));
            if let Some(answer) = answers.get_mut(service.name) {
                answer.take_if(|answer| lags && answer.pending > 0);
            }
        }
        answers
    }
}
