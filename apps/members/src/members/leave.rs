//! Drains a node, and checks that nothing is lost when it leaves.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_client::{Joining, NodeReport, Visibility, status_of};
use synod_consensus::Member;
use synod_engine::NodeId;
use synod_lifecycle::{AdminReply, AdminRequest, ClusterCommand, ClusterState, FeatureLevel};
use tokio::time::sleep;

use super::departure::{ANSWER_TIMEOUT, DepartureReport};
use super::{STEP_TIMEOUT, Session};

/// Interval between questions to the services.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum interval between two lines of progress.
const NOTE_INTERVAL: Duration = Duration::from_secs(2);
/// Time without progress after which the command gives up, unless `--timeout-ms` is given.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for which data must stay unreadable before a drain counts as stuck.
const STUCK_TIME: Duration = Duration::from_secs(10);
/// Timeout for a service's answer when the command can continue without it.
const OPTIONAL_ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Time that a node which was just started may take to answer.
const START_TIMEOUT: Duration = Duration::from_secs(3);

impl Session {
    /// `members drain`.
    pub(super) async fn drain(&mut self, node: NodeId) -> Result<()> {
        self.operator().change_cluster(ClusterCommand::Drain(node)).await?;
        let is_blocked =
            |departure: &DepartureReport| !departure.is_running && departure.losses().is_some();
        let departure = self.await_drain(node, is_blocked).await?;
        let Some(losses) = departure.losses() else { return Ok(()) };
        let (state, advice) = match departure.is_running {
            true => ("cannot read", "See `synod doctor`; restore or delete them"),
            false => ("is down, and holds", "Start it: the drain then continues by itself"),
        };
        let what = format!("node {} {state} the last copies of:{losses}\n{advice}", node.0);
        Err(Failure::new(Exit::NotDone, what))
    }

    /// Makes it safe to remove `node`: drains it if it runs, and otherwise checks for last copies.
    /// The node at `successor` joins first, so that it can take the data.
    pub(super) async fn prepare_leaving(
        &mut self,
        node: NodeId,
        successor: Option<&str>,
        accept_loss: bool,
    ) -> Result<()> {
        let nodes = self.operator().led().await?;
        let Some(member) = nodes.members.member(node).filter(|_| !nodes.members.is_arbiter(node))
        else {
            return Ok(());
        };
        let joining_node = match successor {
            Some(address) => Some(self.joining_node(address).await?),
            None => None,
        };
        let returning = joining_node.filter(|joining_node| joining_node.log.node == node);
        if returning.as_ref().is_some_and(|report| has_same_directory(member, report)) {
            return Ok(());
        }
        self.extend(STEP_TIMEOUT);
        let departure = DepartureReport::ask(&self.operator(), &nodes, node).await?;
        if departure.is_drained() {
            return Ok(());
        }
        let has_services = self.cluster_state().await?.level >= FeatureLevel::FOUNDING;
        if !has_services && departure.is_running && returning.is_none() && !accept_loss {
            let id = node.0;
            let what = format!(
                "node {id} runs, but cannot be drained until the upgrade is finished: start every \
                 member on this release, and remove only those that are gone for good. Node {id} \
                 was not removed"
            );
            return Err(Failure::new(Exit::NotDone, what));
        }
        if has_services && departure.is_running && returning.is_none() {
            if let Some(address) = successor {
                let visibility = Visibility::of(member.contact.as_ref());
                self.forget_drain(address).await?;
                self.operator().add(address, Joining::Voter, visibility).await?;
                self.extend(STEP_TIMEOUT);
                self.operator().followed().await?;
            }
            self.operator().change_cluster(ClusterCommand::Drain(node)).await?;
            if self.await_drain(node, |departure| !departure.is_running).await?.is_drained() {
                self.extend(STEP_TIMEOUT);
                return Ok(());
            }
        }
        self.check_losses(node, accept_loss, has_services).await
    }

    /// Clears the draining mark that an earlier member left on the id of the node at `address`.
    pub(super) async fn forget_drain(&self, address: &str) -> Result<()> {
        let (operator, joining_node) = (self.operator(), self.joining_node(address).await?);
        let (nodes, node) = (operator.led().await?, joining_node.log.node);
        let is_member = nodes
            .members
            .member(node)
            .is_some_and(|member| has_same_directory(member, &joining_node));
        if !is_member && self.cluster_state().await?.draining.contains(&node) {
            operator.change_cluster(ClusterCommand::CancelDrain(node)).await?;
        }
        Ok(())
    }

    /// Shows progress until `node` is drained, the drain is stuck, or `gives_up` holds.
    async fn await_drain(
        &mut self,
        node: NodeId,
        gives_up: impl Fn(&DepartureReport) -> bool,
    ) -> Result<DepartureReport> {
        let mut pending = BTreeMap::<String, u64>::new();
        let (mut progress, mut noted_at) = (String::new(), None::<Instant>);
        let mut movable_at = Instant::now();
        self.extend(STALL_TIMEOUT);
        loop {
            let operator = self.operator();
            let nodes = operator.nodes(ANSWER_TIMEOUT).await;
            let departure = DepartureReport::ask(&operator, &nodes, node).await?;
            let is_late = Instant::now() + POLL_INTERVAL >= self.target.deadline;
            // The data of a node that has missed a few heartbeats looks unreadable until the next one.
            if !departure.is_stuck() {
                movable_at = Instant::now();
            }
            let is_over = movable_at.elapsed() >= STUCK_TIME || gives_up(&departure);
            if departure.is_drained() || !is_late && nodes.leader().is_some() && is_over {
                return Ok(departure);
            }
            if is_late {
                let id = node.0;
                let what = format!(
                    "node {id} is not drained yet ({progress}). It is still a member: do not stop \
                     it. The drain continues by itself; repeat this command to wait for it, or undo \
                     it with `synod members drain {id} --cancel`"
                );
                return Err(Failure::new(Exit::NotDone, what));
            }
            for (service, now) in departure.pending() {
                if pending.insert(service.to_owned(), now).is_some_and(|before| now < before) {
                    self.extend(STALL_TIMEOUT);
                }
            }
            if departure.progress() != progress
                && noted_at.is_none_or(|at| at.elapsed() >= NOTE_INTERVAL)
            {
                (progress, noted_at) = (departure.progress(), Some(Instant::now()));
                if !self.args.json {
                    note!("draining node {}: {progress}", node.0);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails if removing `node` as it is would lose data, unless the operator accepts that.
    async fn check_losses(
        &mut self,
        node: NodeId,
        accept_loss: bool,
        has_services: bool,
    ) -> Result<()> {
        self.extend(STEP_TIMEOUT);
        // Below the gate, the services answer only after this very removal.
        let until = match has_services && !accept_loss {
            true => self.target.deadline,
            false => self.target.deadline.min(Instant::now() + OPTIONAL_ANSWER_TIMEOUT),
        };
        let (operator, id) = (self.operator(), node.0);
        let departure = loop {
            let departure = DepartureReport::ask(&operator, &operator.led().await?, node).await?;
            if departure.unanswered().is_empty() || Instant::now() + 2 * POLL_INTERVAL >= until {
                break departure;
            }
            sleep(POLL_INTERVAL).await;
        };
        let refuse = |why: String| {
            let way_out = "To give that data up, repeat this command with --accept-data-loss";
            Err(Failure::new(Exit::NotDone, format!("{why}. {way_out}. Node {id} was not removed")))
        };
        match departure.losses() {
            Some(losses) if accept_loss => {
                note!("node {id} leaves with the last copies of:{losses}");
            }
            Some(losses) => {
                return refuse(format!(
                    "node {id} cannot be drained now, and these would be lost with it:{losses}\nStart it on its \
                     old directory, so that it can be drained"
                ));
            }
            None => {}
        }
        match departure.unanswered().join(", ") {
            services if services.is_empty() => {}
            services if !accept_loss && !has_services => {
                return refuse(format!(
                    "until the upgrade is finished, {services} cannot determine whether node {id} \
                     holds last copies; start that node if you can"
                ));
            }
            services if !accept_loss => {
                return refuse(format!(
                    "{services} cannot determine whether node {id} holds last copies; see \
                     `synod doctor`, and try again"
                ));
            }
            services => note!(
                "{services} cannot determine whether node {id} holds last copies: keep its directory"
            ),
        }
        self.extend(STEP_TIMEOUT);
        Ok(())
    }

    /// The cluster's state at the leader.
    pub(super) async fn cluster_state(&self) -> Result<ClusterState> {
        loop {
            let nodes = self.operator().led().await?;
            let leader = nodes.leader().map(|leader| leader.log.node);
            let leader = nodes.iter().find(|node| node.id == leader && node.report.is_ok());
            let address = &leader.expect("the leader has answered").address;
            let mut options = self.target.options.clone();
            options.timeout_ms = options.timeout_ms.min(ANSWER_TIMEOUT.as_millis() as u64);
            match synod_client::ask_admin(address, &AdminRequest::Cluster, &options).await {
                Ok(AdminReply::Cluster(cluster)) => return Ok(cluster),
                Ok(AdminReply::Refused(why)) => {
                    return Err(Failure::new(Exit::NotDone, format!("{why}; nothing was changed")));
                }
                Ok(_) => return Ok(ClusterState::default()),
                // The leader may just have failed, and another will be elected.
                Err(_) if Instant::now() + POLL_INTERVAL < self.target.deadline => {
                    sleep(POLL_INTERVAL).await;
                }
                Err(error) => {
                    let what = format!("the leader at {address} does not answer: {error}");
                    return Err(Failure::new(Exit::NotDone, what));
                }
            }
        }
    }

    /// The report of the node at `address`, which may just have been started.
    pub(super) async fn joining_node(&self, address: &str) -> Result<NodeReport> {
        let until = self.target.deadline.min(Instant::now() + START_TIMEOUT);
        loop {
            match status_of(address, &self.target.options).await {
                Ok(report) => return Ok(report),
                Err(_) if Instant::now() < until => sleep(POLL_INTERVAL).await,
                Err(error) => {
                    let what = format!(
                        "cannot get the status of the node at {address}: {error}; nothing was \
                         changed; start the node first (`synod node`, with `join = true` in its \
                         configuration)"
                    );
                    return Err(Failure::new(Exit::Unreachable, what));
                }
            }
        }
    }
}

/// Whether the node that gave `report` runs on the directory with which `member` was admitted.
pub(super) fn has_same_directory(member: &Member, report: &NodeReport) -> bool {
    match &member.contact {
        Some(admitted) => admitted.incarnation == report.contact.incarnation,
        None => !report.contact.incarnation.is_newcomer(),
    }
}
