//! The services that a node hosts.

use std::sync::Arc;

use synod_engine::NodeId;
use synod_runtime::{Founding, NodeControl};

use crate::Hosted;

/// Never empty. The first service speaks for the node, and always counts as present.
#[derive(Clone)]
pub(crate) struct Services(Arc<Vec<Hosted>>);

impl Services {
    pub(crate) fn new(first: Hosted) -> Self {
        Self(Arc::new(vec![first]))
    }

    pub(crate) fn add(&mut self, service: Hosted) {
        Arc::make_mut(&mut self.0).push(service);
    }

    pub(crate) fn first(&self) -> &Hosted {
        &self.0[0]
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Hosted> {
        self.0.iter()
    }

    pub(crate) fn find(&self, name: &str) -> Option<&Hosted> {
        self.iter().find(|hosted| hosted.service.name() == name)
    }

    /// The services that count for readiness. Those without members are left out, since the cluster
    /// may not have them.
    pub(crate) fn present(&self) -> impl Iterator<Item = &Hosted> {
        self.0[..1].iter().chain(self.0[1..].iter().filter(|hosted| hosted.is_founded()))
    }

    pub(crate) fn node_control(&self) -> Option<&NodeControl> {
        self.first().service.node_control()
    }

    pub(crate) fn founding(&self) -> Option<Founding> {
        self.node_control().map(NodeControl::founding)
    }

    /// The nodes with which this one has a peer session.
    pub(crate) fn connected_peers(&self) -> Vec<NodeId> {
        let peers = self.first().service.status().peers;
        peers.iter().filter(|peer| peer.version.is_some()).map(|peer| peer.node).collect()
    }

    /// Probes each present service that `counts`. Returns the first reason why one is not ready.
    pub(crate) async fn check_readiness(
        &self,
        counts: &(dyn Fn(&Hosted) -> bool + Sync),
    ) -> Option<String> {
        let is_alone = self.present().count() == 1;
        let mut reason = None;
        for hosted in self.present() {
            if counts(hosted)
                && let Some(why) = hosted.check_readiness().await
            {
                let name = hosted.service.name();
                reason.get_or_insert(if is_alone {
                    why.to_string()
                } else {
                    format!("{name}: {why}")
                });
            }
        }
        reason
    }
}

#[cfg(test)]
mod tests {
    use synod_consensus::{Epoch, Index, Member, Membership, Role, Status};
    use synod_engine::Incarnation;
    use synod_runtime::{Disk, NodeStatus};

    use super::*;
    use crate::{ReadinessProbe, Service};

    /// A service that knows no leader.
    struct Leaderless(&'static str, Option<Member>);

    impl Service for Leaderless {
        fn name(&self) -> &str {
            self.0
        }

        fn status(&self) -> NodeStatus {
            let log = Status {
                node: NodeId(1),
                role: Role::Follower,
                leader: None,
                epoch: Epoch(0),
                last: Index::ZERO,
                commit: Index::ZERO,
                applied: Index::ZERO,
                snapshot: Index::ZERO,
                members: Membership::new(self.1.clone()).unwrap_or_default().into(),
                members_settled: true,
                peers: Vec::new(),
            };
            NodeStatus {
                log,
                incarnation: Incarnation(1),
                disk: Disk::Ample,
                peers: Vec::new(),
                lease: None,
            }
        }

        fn twins(&self) -> Vec<NodeId> {
            Vec::new()
        }

        fn ask(&self, _: ReadinessProbe) {}
    }

    #[tokio::test]
    async fn only_the_first_service_and_those_with_members_count() {
        let mut services = Services::new(Hosted::new(Leaderless("kv", None)));
        services.add(Hosted::new(Leaderless("fs", None)));
        services.add(Hosted::new(Leaderless("tasks", Some(Member::founder(NodeId(1))))));
        assert!(services.present().map(|hosted| hosted.service.name()).eq(["kv", "tasks"]));

        let why = services.check_readiness(&|hosted| hosted.service.name() != "kv").await;
        assert!(why.unwrap().starts_with("tasks: "));
    }
}
