//! Collects the status of all nodes of a cluster, starting from one address.

use std::time::Duration;

use synod_api::wire::{NodeReport, Outcome, ServiceReport, write_services, write_status};
use synod_consensus::{MAX_MEMBERS, Role};
use synod_engine::{NodeId, SmallSet};
use synod_tls::Connector;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::connection::OpenError;
use crate::operator::open;
use crate::options::Options;
use crate::wire::FromServer;

/// Extra wait, after the last answer, for nodes that the leader cannot reach either. If the answers
/// took longer than this, their duration is used instead.
const DOUBTFUL: Duration = Duration::from_millis(400);

/// Maximum number of nodes to discover. Exceeds a group's size even while all members are replaced.
const MOST_NODES: usize = 4 * MAX_MEMBERS;

#[derive(Debug)]
pub struct Surveyed {
    /// The address that was contacted, `host:port`.
    pub address: String,
    /// The node's status report, or the error.
    pub report: Result<NodeReport, OpenError>,
    pub services: Vec<ServiceReport>,
}

/// Requests the status of the nodes at `addresses` and of all members that they name, concurrently.
/// The results for `addresses` come first, in order. A node that answers at two addresses is listed
/// once.
///
/// Takes at most the call timeout. The wait for a silent node is shorter if the leader cannot reach
/// it either.
pub async fn survey<A: Into<String>>(
    addresses: impl IntoIterator<Item = A>,
    options: &Options,
) -> Vec<Surveyed> {
    let mut survey = Survey::new(options);
    addresses.into_iter().for_each(|address| survey.ask(address.into()));
    while let Some(until) = survey.waits_until() {
        tokio::select! {
            Some(answer) = survey.asked.join_next() => match answer {
                Ok(answer) => survey.on_answer(answer),
                Err(panic) => std::panic::resume_unwind(panic.into_panic()),
            },
            () = sleep_until(until) => break,
        }
    }
    survey.end()
}

struct Survey<'a> {
    options: &'a Options,
    /// In the order in which they were asked.
    nodes: Vec<(String, Option<Result<Reports, OpenError>>)>,
    asked: JoinSet<Answer>,
    began: Instant,
    /// Time of the last successful answer.
    last_reply: Instant,
}

type Reports = (NodeReport, Vec<ServiceReport>);

struct Answer {
    index: usize,
    report: Result<Reports, OpenError>,
    /// The members' client addresses.
    members: Vec<String>,
}

impl<'a> Survey<'a> {
    fn new(options: &'a Options) -> Self {
        let now = Instant::now();
        Self { options, nodes: Vec::new(), asked: JoinSet::new(), began: now, last_reply: now }
    }

    fn ask(&mut self, address: String) {
        if self.nodes.iter().any(|(asked, _)| *asked == address) {
            return;
        }
        let (index, options) = (self.nodes.len(), self.options.clone());
        self.nodes.push((address.clone(), None));
        let until = self.began + options.timeout();
        self.asked.spawn(Connector::current().scope(async move {
            let mut members = Vec::new();
            let asked = timeout_at(until, introduce(&address, &options, &mut members)).await;
            Answer { index, report: asked.unwrap_or(Err(OpenError::Timeout)), members }
        }));
    }

    fn on_answer(&mut self, answer: Answer) {
        let Answer { index, report, members } = answer;
        if report.is_ok() {
            self.last_reply = Instant::now();
        }
        self.nodes[index].1 = Some(report);
        for address in members {
            if self.nodes.len() < MOST_NODES {
                self.ask(address);
            }
        }
    }

    fn reports(&self) -> impl Iterator<Item = &NodeReport> {
        let reports = self.nodes.iter().filter_map(|(_, reports)| reports.as_ref()?.as_ref().ok());
        reports.map(|(report, _)| report)
    }

    /// The deadline for the next answer; `None` if no request is pending.
    fn waits_until(&self) -> Option<Instant> {
        if self.asked.is_empty() {
            return None;
        }
        let most = self.began + self.options.timeout();
        let leader = self.reports().filter(|report| report.log.role == Role::Leader);
        let Some(leader) = leader.max_by_key(|report| report.log.epoch) else {
            return Some(most.min(self.began + self.options.open_timeout()));
        };
        let seen: SmallSet<NodeId> = self.reports().map(|report| report.log.node).collect();
        let mut heard = leader.log.peers.iter().filter(|peer| peer.heard);
        if heard.any(|peer| !seen.contains(&peer.node)) {
            return Some(most);
        }
        Some(most.min(self.last_reply + DOUBTFUL.max(self.last_reply - self.began)))
    }

    fn end(self) -> Vec<Surveyed> {
        let mut seen = SmallSet::new();
        let nodes = self.nodes.into_iter().map(|(address, reports)| {
            let (report, services) = match reports.unwrap_or(Err(OpenError::Timeout)) {
                Ok((report, services)) => (Ok(report), services),
                Err(error) => (Err(error), Vec::new()),
            };
            Surveyed { address, report, services }
        });
        let mut is_new = |node: &Surveyed| match &node.report {
            Ok(report) => seen.insert((report.log.node, report.contact.incarnation)),
            Err(_) => true,
        };
        nodes.filter(|node| is_new(node)).collect()
    }
}

/// Requests the status of the node at `address`. Fills `members` with the addresses that it knows.
async fn introduce(
    address: &str,
    options: &Options,
    members: &mut Vec<String>,
) -> Result<Reports, OpenError> {
    let mut connection = open(address, options).await?;
    connection.write(|out| write_status(0, out));
    connection.write(|out| write_services(1, out));
    connection.flush()?;

    let mut has_members = false;
    let mut report = None;
    let mut services = None;
    loop {
        match connection.read()? {
            Some(FromServer::Members(addresses)) => {
                *members = addresses;
                has_members = true;
            }
            Some(FromServer::Reply(reply)) => match reply.outcome {
                Outcome::Status(answer) => report = Some(answer),
                Outcome::Services(answer) => services = Some(answer),
                _ => return Err(OpenError::NoWelcome),
            },
            Some(FromServer::Goodbye(goodbye)) => return Err(goodbye.into()),
            Some(_) => return Err(OpenError::NoWelcome),
            None => connection.progress().await?,
        }
        if has_members
            && services.is_some()
            && let Some(report) = report.take()
        {
            return Ok((report, services.unwrap_or_default()));
        }
    }
}
