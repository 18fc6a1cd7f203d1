//! Checks the founding when a link opens, and spreads it over open links.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synod_engine::{FoundingId, Incarnation, NodeId, Sound};
use synod_founding::{Regard, Stage, Standpoint, link};

use crate::transport::handshake::{self, Failure, Refusal};
use crate::transport::{Net, kind};

/// Stands in for a peer that makes no claim. Only the check of incarnations applies to it.
const UNSTATED: Standpoint = Standpoint { stage: Stage::Unnamed, regard: Regard::Member };

/// The frame that a founded node sends on its links.
#[derive(Serialize, Deserialize)]
pub(crate) struct Announcement {
    id: FoundingId,
    /// The incarnations of the founders that the sender knows. With them, a node recognises an
    /// emptied founder that it has never met.
    founders: Vec<(NodeId, Incarnation)>,
}

/// This node's claim in a handshake, if it makes one.
pub(crate) fn claim(net: &Net, peer: NodeId) -> Option<Standpoint> {
    net.founding.is_enabled().then(|| own_claim(net, peer))
}

fn own_claim(net: &Net, peer: NodeId) -> Standpoint {
    Standpoint { stage: net.founding.stage(), regard: net.admissions.regard(peer) }
}

/// The stage that a link to `peer` would give this node. Changes nothing durable.
pub(crate) fn check(net: &Net, peer: NodeId, claim: Option<Standpoint>) -> Result<Stage, Failure> {
    let own = own_claim(net, peer);
    if !net.founding.is_enabled() {
        return Ok(own.stage);
    }
    let claim = claim.unwrap_or(UNSTATED);
    net.founding.observe(peer, claim.stage);
    link(own, claim, Sound).ok_or(refusal(peer, own.stage, claim.stage))
}

pub(crate) fn refusal(peer: NodeId, mine: Stage, yours: Stage) -> Failure {
    Failure::Refuses(peer, Refusal::Founding { mine, yours })
}

/// Admits a peer that has accepted this node, and takes over its founding if this node has none.
pub(crate) async fn admit(
    net: &Arc<Net>,
    peer: NodeId,
    incarnation: Incarnation,
    claim: Option<Standpoint>,
) -> Result<(), Failure> {
    let stage = check(net, peer, claim)?;
    // A replaced peer must not pass its founding on.
    handshake::recognise(net, peer, incarnation).await?;
    if stage == net.founding.stage() {
        return Ok(());
    }

    // The rule is applied again under the lock, since another link may have come first.
    let regard = net.admissions.regard(peer);
    let claim = claim.unwrap_or(UNSTATED);
    let adopted = net.founding.update(move |founder| {
        let own = Standpoint { stage: founder.state.stage, regard };
        let stage = link(own, claim, Sound).ok_or(refusal(peer, own.stage, claim.stage))?;
        founder.state.stage = stage;
        Ok(())
    });
    adopted
        .await
        .map_err(|error| Failure::Broken(format!("the founding is not stored: {error}")))?
}

/// Sends the founding, if there is one, on all open links.
pub(crate) fn announce(net: &Net) {
    let Some(id) = net.founding.id() else { return };
    let founders = net.admissions.founders().into_iter();
    let founders = founders.filter_map(|node| Some((node, net.known_peers.first(node)?)));
    let announcement = Announcement { id, founders: founders.collect() };
    for peer in net.peers.all() {
        peer.outbox.push_control(kind::FOUNDING, &announcement);
    }
}

/// Handles an announcement. A link that opened before both sides had an id is checked only now.
pub(crate) async fn receive(
    net: Arc<Net>,
    peer: NodeId,
    incarnation: Incarnation,
    Announcement { id, founders }: Announcement,
) {
    let claim = Standpoint { stage: Stage::Founded(id), ..UNSTATED };
    if net.founding.id() != Some(id) && admit(&net, peer, incarnation, Some(claim)).await.is_err() {
        // The next handshake reports the reason.
        if let Some(peer) = net.peers.get(peer) {
            peer.outbox.close_any();
        }
        return;
    }

    let expected = net.admissions.founders();
    for (node, incarnation) in founders {
        if node != net.me && expected.contains(&node) && net.is_unknown(node, incarnation) {
            // After a failure, the next announcement or the founder's own link records it.
            handshake::recognise(&net, node, incarnation).await.ok();
        }
    }
}
