//! Nodes that run under `synod zookeeper serve`. They manage their members themselves, so the usual
//! advice does not apply to them, and one that is in no cluster yet knows why it waits.

use futures_util::future::join_all;
use synod_cli::target::Target;
use synod_lifecycle::Placement;

use super::report::NODE_DOWN;
use crate::finding::Finding;
use crate::http::{get_json, of_any_cluster};
use crate::survey::Survey;

const SERVICE: &str = "zookeeper";

pub(super) const START: &str = "start it with `synod zookeeper serve`; if its disk is lost, start it \
    with only `myid` in dataDir";
pub(super) const ADMIT: &str = "the leader admits a server that it lists: add its line to all files and \
    restart the servers one at a time, or use `reconfig -add`; or stop it";
pub(super) const CONNECT: &str =
    "open the quorum port between them; if one refuses the other, their logs say why";
pub(super) const NO_MAJORITY: &str = "start the voters that have their data. If those are lost for good: \
    stop all servers, run `synod recover dataDir/synod --accept-data-loss` on one with data, remove \
    dataDir/synod on the others, and start all, that one first";

/// The answers of the servers that run from `zoo.cfg`. Empty in any other cluster.
#[derive(Default)]
pub(super) struct Ensemble(Vec<Placement>);

impl Ensemble {
    pub(super) async fn of(target: &Target, survey: &Survey) -> Self {
        if !survey.members.is_empty() && !survey.services().contains(SERVICE) {
            return Self::default();
        }
        // A server that waits seems to belong to another cluster.
        let addresses = survey.nodes.iter().map(|node| &node.address).chain(&survey.foreign);
        let ask = async |address: &String| get_json(target, address, "/zookeeper/placement").await;
        Self(of_any_cluster(join_all(addresses.map(ask))).await.into_iter().flatten().collect())
    }

    /// Whether the nodes run under `synod zookeeper serve`.
    pub(super) fn exists(&self) -> bool {
        !self.0.is_empty()
    }

    /// The advice that fits the way in which the nodes run.
    pub(super) fn advice<'a>(&self, usual: &'a str, under_serve: &'a str) -> &'a str {
        if self.exists() { under_serve } else { usual }
    }

    /// The reason why `node` waits, if it does.
    pub(super) fn waiting(&self, node: u64) -> Option<Finding> {
        let mut own = self.0.iter().filter(|server| server.node == node);
        let problem = own.find_map(|server| server.waits.as_ref())?;
        Some(Finding::problem(problem, &problem.advice).of_service(SERVICE).of_kind(NODE_DOWN))
    }

    /// Whether all surveyed nodes wait. They have no cluster that could be examined then.
    pub(super) fn is_waiting(&self, survey: &Survey) -> bool {
        survey.members.is_empty()
            && survey.nodes.iter().all(|node| self.waiting(node.status.node).is_some())
    }
}
