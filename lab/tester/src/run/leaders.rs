//! The commands of directed schedules that concern a leader: finding it, and demanding progress.
//!
//! A program need not report its roles. The leader is then guessed from the traffic. A wrong guess
//! only weakens a schedule, because every demand holds for any majority.

use serde_json::{Value, json};

use super::director::{Director, Ticket};
use crate::history::successes;
use crate::plan::names;
use crate::problem::Stop;

/// The keys of directed writes start here, above those that a workload generates.
const FIRST_KEY: u64 = 1_000;
/// The number of paces for which only a reported leader is asked, which saves requests.
const PACES_TO_ASK_LEADER: u64 = 6;

impl Director<'_, '_> {
    pub(crate) fn reports_roles(&self) -> bool {
        self.run.invariants.has_reports
    }

    pub(crate) fn term(&self, node: usize) -> u64 {
        self.number(node, "currentTerm")
    }

    pub(crate) fn has_role(&self, node: usize, role: &str) -> bool {
        let reported = self.state(node).get("role").and_then(Value::as_str);
        reported.is_some_and(|reported| reported.eq_ignore_ascii_case(role))
    }

    /// The node that reports to lead the latest term of its group.
    pub(crate) fn reported_leader(&self, group: &[usize]) -> Option<usize> {
        let latest = group.iter().map(|node| self.term(*node)).max()?;
        let leads = |node: &usize| self.has_role(*node, "leader") && self.term(*node) == latest;
        group.iter().copied().find(leads)
    }

    /// The highest term in any state or answer.
    pub(crate) fn highest_term(&self) -> u64 {
        let answers = successes(&self.run.clients.history, "leader");
        let answered = answers.filter_map(|(_, _, reply)| reply["term"].as_u64());
        answered.chain(self.nodes().into_iter().map(|node| self.term(node))).max().unwrap_or(0)
    }

    /// The time in which a connected majority must make progress.
    pub(crate) fn progress_limit_ms(&self) -> u64 {
        self.run.progress_limit_ms()
    }

    /// Demands progress of a connected majority, and returns its leader.
    pub(crate) fn leader(&mut self, group: &[usize]) -> Result<usize, Stop> {
        let server = self.serve(group)?;
        self.leader_beside(server, group)
    }

    /// The leader of a group in which `server` has just served a request.
    pub(crate) fn leader_beside(&mut self, server: usize, group: &[usize]) -> Result<usize, Stop> {
        if self.reports_roles() || self.workload.probe(0, 0).is_none() {
            return Ok(self.reported_leader(group).unwrap_or(server));
        }
        // The server may have forwarded the request. An idle leader sends more than any follower.
        let before: Vec<_> = self.nodes().into_iter().map(|node| self.sent(node)).collect();
        self.wait(self.pace_ms)?;
        let activity = |node: &usize| (self.sent(*node) - before[*node], *node == server);
        Ok(group.iter().copied().max_by_key(activity).unwrap_or(server))
    }

    /// Waits for the very step in which a node of a connected majority wins an election.
    pub(crate) fn election(&mut self, group: &[usize]) -> Result<usize, Stop> {
        let before: Vec<_> = self.run.nodes.iter().map(|node| node.broadcasts).collect();
        let winner = |director: &Self| {
            if director.reports_roles() {
                return director.reported_leader(group);
            }
            // A winner writes to all nodes when a vote arrives. With a pre-vote, that is the
            // second time that it does so.
            let has_won = |node: &usize| {
                director.run.nodes[*node].broadcasts - before[*node] > director.round % 2
            };
            group.iter().copied().find(has_won)
        };
        self.wait_until(10 * self.pace_ms, |director| winner(director).is_some())?;
        winner(self).map_or_else(|| self.leader(group), Ok)
    }

    /// Sends a node several writes of one new key. A workload without writes gets no request.
    pub(crate) fn write(&mut self, node: usize, count: u64) -> Result<Vec<Ticket>, Stop> {
        self.keys += 1;
        let probe = |value| self.workload.probe(FIRST_KEY + self.keys, value);
        let writes: Vec<_> = (1..=count).filter_map(probe).collect();
        writes.into_iter().map(|probe| self.ask(node, probe.write)).collect()
    }

    /// Asks a node for the last key that [`Director::serve`] wrote, or else for its leader.
    pub(crate) fn read(&mut self, node: usize) -> Result<Ticket, Stop> {
        let probe = self.workload.probe(FIRST_KEY + self.acknowledged_key, 0);
        self.ask(node, probe.map_or_else(|| json!({"type": "leader"}), |probe| probe.read))
    }

    /// Demands progress of a connected majority. Returns the node that served a write, in the step
    /// of its answer. In an election, progress is a leader that the whole group names.
    pub(crate) fn serve(&mut self, group: &[usize]) -> Result<usize, Stop> {
        let limit_s = self.progress_limit_ms() / 1_000;
        self.try_serve(group)?.map_err(|asked| self.no_progress(group, limit_s, &asked))
    }

    pub(crate) fn no_progress(&mut self, group: &[usize], limit_s: u64, asked: &[Ticket]) -> Stop {
        let is_election = self.workload.probe(0, 0).is_none();
        let lack = if is_election { "did not agree on a leader" } else { "served no request" };
        let mut group = group.to_vec();
        group.sort_unstable();
        let away: Vec<_> = self.nodes().into_iter().filter(|node| !group.contains(node)).collect();
        if away.is_empty() {
            let text =
                format!("All nodes could reach each other, but for {limit_s} s they {lack}.");
            return self.fail("no progress", text, asked);
        }
        let text = format!(
            "The nodes {} are a majority, and could reach each other. Without {}, they {lack} for \
             {limit_s} s.",
            names(&group),
            names(&away)
        );
        self.fail("a majority makes no progress", text, asked)
    }

    /// Like [`Director::serve`], but returns the last requests if the group makes no progress.
    pub(crate) fn try_serve(
        &mut self,
        group: &[usize],
    ) -> Result<Result<usize, Vec<Ticket>>, Stop> {
        let start_ms = self.now_ms();
        let server = if self.workload.probe(0, 0).is_none() {
            self.poll(group, Self::read, |director, asked| director.named_leader(group, asked))?
        } else {
            self.read_and_write(group)?
        };
        if server.is_ok() {
            self.run.longest_wait_ms = self.run.longest_wait_ms.max(self.now_ms() - start_ms);
        }
        Ok(server)
    }

    fn read_and_write(&mut self, group: &[usize]) -> Result<Result<usize, Vec<Ticket>>, Stop> {
        let server = |director: &Self, asked: &[Ticket]| {
            let served = asked.iter().find(|ticket| director.is_served(**ticket))?;
            Some(director.outcome(*served)?.node)
        };
        // The read comes first, because a new leader may not yet know what is committed.
        if let Err(asked) = self.poll(group, Self::read, server)? {
            return Ok(Err(asked));
        }
        self.keys += 1;
        let mut value = 0;
        let write = |director: &mut Self, node| {
            value += 1;
            let probe = director.workload.probe(FIRST_KEY + director.keys, value);
            director.ask(node, probe.expect("the workload has writes").write)
        };
        let written = self.poll(group, write, server)?;
        self.acknowledged_key = self.keys;
        Ok(written)
    }

    /// The member of a group that all members have named in their latest answers.
    fn named_leader(&self, group: &[usize], asked: &[Ticket]) -> Option<usize> {
        let latest = &asked[asked.len().checked_sub(group.len())?..];
        let is_named_by = |ticket: &Ticket, node: usize| {
            let reply = self.outcome(*ticket).and_then(|operation| operation.success());
            reply.is_some_and(|reply| reply["leader"] == format!("n{node}"))
        };
        group.iter().copied().find(|node| latest.iter().all(|ticket| is_named_by(ticket, *node)))
    }

    /// Repeats a request at the nodes of a group, until the answers give a result.
    fn poll(
        &mut self,
        group: &[usize],
        mut ask: impl FnMut(&mut Self, usize) -> Result<Ticket, Stop>,
        result: impl Fn(&Self, &[Ticket]) -> Option<usize>,
    ) -> Result<Result<usize, Vec<Ticket>>, Stop> {
        let start_ms = self.now_ms();
        let limit_ms = self.progress_limit_ms();
        let has_writes = self.workload.probe(0, 0).is_some();
        let mut asked = Vec::new();
        loop {
            let elapsed_ms = self.now_ms() - start_ms;
            let mut targets = group.to_vec();
            if self.reports_roles() && elapsed_ms < PACES_TO_ASK_LEADER * self.pace_ms {
                self.wait_until(PACES_TO_ASK_LEADER * self.pace_ms, |director| {
                    director.reported_leader(group).is_some()
                })?;
                if let Some(leader) = self.reported_leader(group).filter(|_| has_writes) {
                    targets = vec![leader];
                }
            }
            for node in &targets {
                asked.push(ask(self, *node)?);
            }

            // The gaps grow, so that a long wait does not fill the program's log with requests.
            let gap_ms = self.pace_ms.max(elapsed_ms) / 4;
            self.wait_until(gap_ms, |director| result(director, &asked).is_some())?;
            if let Some(node) = result(self, &asked) {
                return Ok(Ok(node));
            }
            if elapsed_ms > limit_ms {
                return Ok(Err(asked.split_off(asked.len() - targets.len())));
            }
        }
    }
}
