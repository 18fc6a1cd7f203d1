//! `synod members`: lists and changes the members of a cluster.

use std::time::{Duration, Instant};

use synod_cli::exit::{Exit, Failure, Result};
use synod_cli::note;
use synod_cli::target::{self, ClusterArgs, Target};
use synod_client::{Joining, Operator, Visibility};
use synod_consensus::{Change, Membership};
use synod_engine::NodeId;
use synod_lifecycle::ClusterCommand;

use crate::args::{MembersArgs, MembersCommand};

mod departure;
mod leave;
mod list;
mod progress;
mod replace;

use progress::Progress;

/// Time limit of one step of a change, unless `--timeout-ms` limits the whole command.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The cluster that the command works on.
struct Session {
    args: ClusterArgs,
    target: Target,
}

pub async fn run(MembersArgs { cluster: args, what }: MembersArgs) -> Result<Exit> {
    let json = args.json;
    let work = async {
        let mut session = Session { target: args.target()?, args };
        let is_change = !matches!(
            what,
            MembersCommand::List | MembersCommand::Lead { .. } | MembersCommand::Drain { .. }
        );
        let mut tolerated = 0;
        if is_change {
            // A cluster without a leader is reported within the usual time limit.
            tolerated = tolerated_failures(&session.operator().led().await?.members);
            // The change itself must outlast the failure of that leader.
            session.extend(STEP_TIMEOUT);
        }
        session.execute(what).await?;
        let operator = session.operator();
        if is_change {
            operator.followed().await?;
        }
        let nodes = operator.led().await?;
        list::show(&nodes, &session.target, json);
        let left = tolerated_failures(&nodes.members);
        if left < tolerated {
            note!(
                "the number of voters that may fail fell from {tolerated} to {left}; `synod members add` raises it"
            );
        }
        Ok(Exit::Done)
    };
    work.await.map_err(|failure: Failure| failure.in_json(json))
}

/// The number of voters that can fail without stopping the cluster.
fn tolerated_failures(members: &Membership) -> usize {
    members.quorum().incoming().len().saturating_sub(1) / 2
}

impl Session {
    fn operator(&self) -> Operator {
        let mut progress = Progress::new(self.args.json);
        let operator =
            self.target.operator().on_lag(move |node, behind| progress.show(node, behind));
        if self.args.timeout_ms.is_none() { operator.patient() } else { operator }
    }

    fn remover(&self, accept_data_loss: bool) -> Operator {
        if accept_data_loss { self.operator().accepting_data_loss() } else { self.operator() }
    }

    /// Allows `more` time from now on, unless the user set a time limit.
    fn extend(&mut self, more: Duration) {
        if self.args.timeout_ms.is_none() {
            self.target.deadline = Instant::now() + more;
        }
    }

    async fn execute(&mut self, what: MembersCommand) -> Result<()> {
        match what {
            MembersCommand::List => return Ok(()),
            MembersCommand::Add { address, learner, arbiter, hidden } => {
                let joining = match (learner, arbiter) {
                    (_, true) => Joining::Arbiter,
                    (true, false) => Joining::Learner,
                    (false, false) => Joining::Voter,
                };
                let visibility = if hidden { Visibility::Hidden } else { Visibility::Listed };
                let address = target::address(&address)?;
                self.forget_drain(&address).await?;
                self.operator().add(&address, joining, visibility).await?;
            }
            MembersCommand::Drain { node, cancel: false } => self.drain(NodeId(node)).await?,
            MembersCommand::Drain { node, cancel: true } => {
                if !self.operator().led().await?.members.contains(NodeId(node)) {
                    let what = format!("node {node} is not a member; nothing was changed");
                    return Err(Failure::new(Exit::NotDone, what));
                }
                self.operator().change_cluster(ClusterCommand::CancelDrain(NodeId(node))).await?;
            }
            MembersCommand::Remove { node, must_exist, accept_data_loss } => {
                if !self.operator().led().await?.members.contains(NodeId(node)) {
                    let what = format!("node {node} is no member; nothing was changed");
                    if must_exist {
                        return Err(Failure::new(Exit::No, what));
                    }
                    note!("{what}");
                }
                self.prepare_leaving(NodeId(node), None, accept_data_loss).await?;
                self.remover(accept_data_loss).change(vec![Change::Remove(NodeId(node))]).await?;
            }
            MembersCommand::Replace { node, address, accept_data_loss } => {
                self.replace(NodeId(node), &target::address(&address)?, accept_data_loss).await?;
            }
            MembersCommand::Lead { node } => self.lead(node.map(NodeId)).await?,
            MembersCommand::Promote { node } => self.change(Change::Promote(NodeId(node))).await?,
            MembersCommand::Demote { node } => self.change(Change::Demote(NodeId(node))).await?,
            MembersCommand::Priority { node, priority } => {
                self.change(Change::Prioritise { node: NodeId(node), priority }).await?;
            }
        }
        self.extend(STEP_TIMEOUT);
        Ok(())
    }

    async fn lead(&self, node: Option<NodeId>) -> Result<()> {
        self.operator().lead(node).await?;
        Ok(self.operator().lead_services(node).await?)
    }

    async fn change(&self, change: Change) -> Result<()> {
        Ok(self.operator().change(vec![change]).await?)
    }
}
