//! Asks all nodes what would happen if one of them left, and merges their answers.

use std::time::Duration;

use synod_cli::exit::{Exit, Failure, Result};
use synod_client::{Nodes, Operator};
use synod_engine::{NodeId, SmallMap};
use synod_lifecycle::{AdminReply, AdminRequest, Departure};

use super::leave::has_same_directory;

/// Time that nodes have for an answer. They give each service two seconds.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

/// The consequences of one node's departure, at one moment.
pub(super) struct DepartureReport {
    /// Whether the node answers, or is in contact with the leader. A node that was started on
    /// an emptied directory has none of the member's data, and does not count.
    pub(super) is_running: bool,
    /// Each service's answer; `None` if no node could give one.
    services: SmallMap<String, Option<Departure>>,
}

impl DepartureReport {
    pub(super) async fn ask(operator: &Operator, nodes: &Nodes, node: NodeId) -> Result<Self> {
        let names = nodes.services().into_iter().map(|service| (service.name.to_owned(), None));
        let answers = nodes.report(node).is_some_and(|report| {
            let member = nodes.members.member(node);
            report.log.leader.is_some()
                || member.is_none_or(|member| has_same_directory(member, report))
        });
        let is_running = answers || nodes.is_responsive(node);
        let mut departure = Self { is_running, services: names.collect() };
        let replies = operator.ask_all(nodes, &AdminRequest::Departure(node), ANSWER_TIMEOUT).await;
        for (_, reply) in replies.into_iter().filter(|(from, _)| nodes.members.contains(*from)) {
            match reply {
                AdminReply::Departure(answers) => departure.merge(answers),
                AdminReply::Refused(why) => {
                    return Err(Failure::new(Exit::NotDone, format!("{why}; nothing was changed")));
                }
                _ => {}
            }
        }
        Ok(departure)
    }

    /// Merges one node's answers. Of two answers for one service, the less favourable counts.
    fn merge(&mut self, answers: SmallMap<String, Option<Departure>>) {
        let weight = |answer: &Option<Departure>| {
            answer.as_ref().map(|answer| (answer.losses.len(), answer.pending))
        };
        for (name, answer) in answers {
            let known = self.services.entry(name).or_default();
            if weight(&answer) > weight(known) {
                *known = answer;
            }
        }
    }

    fn answers(&self) -> impl Iterator<Item = (&str, &Departure)> {
        self.services.iter().filter_map(|(name, answer)| Some((name.as_str(), answer.as_ref()?)))
    }

    pub(super) fn unanswered(&self) -> Vec<&str> {
        let unanswered = self.services.iter().filter(|(_, answer)| answer.is_none());
        unanswered.map(|(name, _)| name.as_str()).collect()
    }

    /// Whether every service agrees that the node may leave.
    pub(super) fn is_drained(&self) -> bool {
        let is_empty = |answer: &Departure| answer.pending == 0 && answer.losses.is_empty();
        !self.services.is_empty()
            && self.services.values().all(|answer| answer.as_ref().is_some_and(is_empty))
    }

    /// Whether all that can be moved has moved, and data would still be lost: it is unreadable.
    pub(super) fn is_stuck(&self) -> bool {
        self.unanswered().is_empty()
            && self.pending().all(|(_, pending)| pending == 0)
            && self.losses().is_some()
    }

    /// Units of work left, by service.
    pub(super) fn pending(&self) -> impl Iterator<Item = (&str, u64)> {
        self.answers().map(|(name, answer)| (name, answer.pending))
    }

    /// Describes the remaining work in one line.
    pub(super) fn progress(&self) -> String {
        let busy = self.answers().filter(|(_, answer)| answer.pending > 0);
        let busy = busy.map(|(name, answer)| format!("{name}: {}", answer.progress));
        let silent =
            self.unanswered().into_iter().map(|name| format!("{name}: waiting for its leader"));
        busy.chain(silent).collect::<Vec<_>>().join("; ")
    }

    /// Describes the data that would be lost, one indented line per loss.
    pub(super) fn losses(&self) -> Option<String> {
        let lines = self.answers().flat_map(|(name, answer)| {
            answer.losses.iter().map(move |loss| format!("\n  {name}: {loss}"))
        });
        Some(lines.collect::<String>()).filter(|lines| !lines.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use synod_lifecycle::Problem;

    use super::*;

    #[test]
    fn a_node_is_drained_only_when_all_services_on_all_nodes_agree() {
        let answer = |name: &str, answer| SmallMap::from([(name.to_owned(), answer)]);
        let mut departure = DepartureReport { is_running: true, services: SmallMap::new() };
        assert!(!departure.is_drained(), "nobody has answered");
        departure.merge(answer("fs", None));
        assert_eq!((departure.is_drained(), departure.unanswered()), (false, vec!["fs"]));
        departure.merge(answer("fs", Some(Departure::default())));
        departure.merge(answer("fs", None));
        assert!(departure.is_drained());
        let lost = Problem::error("lost", "1 file", "").affecting(1, ["/a"]);
        departure.merge(answer("fs", Some(Departure::new(2, "2 chunks to copy", vec![lost]))));
        departure.merge(answer("fs", Some(Departure::default())));
        assert!(!departure.is_drained());
        assert_eq!(departure.progress(), "fs: 2 chunks to copy");
        assert_eq!(departure.losses().unwrap(), "\n  fs: 1 file: /a");
        assert!(!departure.is_stuck());
    }

    #[test]
    fn a_drain_is_stuck_when_only_unreadable_data_is_left() {
        let lost = Departure::new(0, "", vec![Problem::error("lost", "1 file", "")]);
        let departure =
            DepartureReport { is_running: true, services: [("fs".to_owned(), Some(lost))].into() };
        assert!(departure.is_stuck() && !departure.is_drained());
    }
}
