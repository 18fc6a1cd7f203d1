//! The reasons for which a handshake fails, and their explanations.

use std::{fmt, io};

use serde::{Deserialize, Serialize};
use synod_engine::{ClusterId, Incarnation, NodeId};
use synod_founding::Stage;

use super::Net;
use super::version::PeerVersion;

/// The reason why a connection was refused. Nothing changed on either side.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// The other side belongs to another cluster.
    Cluster {
        /// The refusing side's cluster id.
        mine: ClusterId,
    },
    /// The other side is another node than the one that was asked for: two addresses are mixed up.
    Node {
        /// The refusing side's node id.
        mine: NodeId,
    },
    /// The other side does not speak this version.
    Version {
        /// The newest that it speaks.
        mine: PeerVersion,
    },
    /// No group of the other side has such a member.
    UnknownNode,
    /// The other side knew this node by another incarnation: its directory was emptied or replaced.
    Replaced {
        /// The recorded incarnation; 0 if the other side never saw this node and knows that it is
        /// not a founding member.
        known: Incarnation,
    },
    /// The other side knows the node, and no group of it has it as a member any more.
    NoMember,
    /// The other side runs another engine, with incompatible messages.
    Engine,
    /// The other side requires TLS and the certificate of a node, or takes this side for a stranger.
    Unproven,
    /// The two sides do not share a founding.
    Founding {
        /// The refusing side's stage.
        mine: Stage,
        /// The stage that the other side has claimed.
        yours: Stage,
    },
    /// The other side has a live session with another process of this node.
    Duplicate,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster { mine } => write!(f, "it belongs to cluster {:016x}", mine.0),
            Self::Node { mine } => {
                write!(f, "it is node {mine}; the addresses in the configuration are mixed up")
            }
            Self::Version { mine } if *mine < PeerVersion::OLDEST => write!(
                f,
                "it speaks version {mine} of the protocol, as a release before 0.1.6 does, or 0.1.6 \
                 with a low `peer_version`; stop all nodes to upgrade, or upgrade to 0.1.6 first and \
                 remove `peer_version`"
            ),
            Self::Version { mine } if PeerVersion::SPOKEN.contains(mine) => write!(
                f,
                "it speaks version {mine} of the protocol; the cluster's feature level needs a newer one on \
                 one side: upgrade that node, or remove its `peer_version`"
            ),
            Self::Version { mine } => write!(
                f,
                "it speaks version {mine} of the protocol, and this program at most {}; upgrade one \
                 release at a time",
                PeerVersion::NEWEST
            ),
            Self::Founding { mine, yours } => explain_founding(f, *yours, *mine),
            Self::Duplicate => {
                write!(
                    f,
                    "two processes are this node, because its directory was copied; stop the copy"
                )
            }
            Self::UnknownNode => write!(f, "no group there has such a member; it may be added"),
            Self::NoMember => write!(f, "this node was removed from the members of its groups"),
            Self::Engine => {
                write!(f, "it runs another engine; compare `engine` in the configurations of both")
            }
            Self::Unproven => {
                write!(
                    f,
                    "it requires TLS and the certificate of a node, or does not trust this user or \
                     machine; compare [tls] in the configurations of both, and see its log"
                )
            }
            Self::Replaced { known: Incarnation(0) } => write!(
                f,
                "this node was repaired, or is to join, and is not the founder that the members count on; \
                 `synod members replace` takes it in under its new incarnation"
            ),
            Self::Replaced { known } => write!(
                f,
                "it knew this node by incarnation {:016x}, so the directory was emptied, repaired or \
                 replaced; put the old one back, or remove the node from the members and add it again \
                 under its new incarnation",
                known.0
            ),
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The other side refused.
    Refused(Refusal),
    /// The other side knew this node with another directory, in a group whose members are fixed.
    Excluded,
    /// This side refused.
    Refuses(NodeId, Refusal),
    /// This side refused a caller of this version. A hello of an unknown version names no node.
    Unsupported { node: Option<NodeId>, version: PeerVersion },
    /// The connection could not be made, or broke.
    Broken(String),
    /// The received bytes are not this protocol.
    Garbage(String),
    /// One side does not accept the other's certificate, or only one speaks TLS.
    Tls(String),
    /// The other side is a stranger or has failed the connector's check, for this reason.
    Untrusted(String),
    /// In a fixed group, the two sides do not have the same key.
    Key { is_set_here: bool },
}

/// The explanation and advice for a node that a peer of a fixed group refuses.
pub(crate) const EXCLUDED: &str = "it knows this node's id with another directory, so this node \
    is excluded; under `synod elect` with raft, paxos or zab, --join and `synod elect replace` admit a \
    new directory; otherwise start over with empty directories on all nodes";

impl Failure {
    /// Replaces a refusal whose advice, about members or certificates, cannot be followed in a fixed group.
    pub(crate) fn explained(self, net: &Net) -> Self {
        match self {
            Self::Refused(Refusal::Replaced { .. }) if net.is_fixed => Self::Excluded,
            Self::Tls(_)
            | Self::Refused(Refusal::Unproven)
            | Self::Refuses(_, Refusal::Unproven)
                if net.is_fixed =>
            {
                Self::Key { is_set_here: net.connector.tls().is_some() }
            }
            // Every new cluster passes through this refusal, so it is logged only if it lasts.
            Self::Refused(Refusal::Founding { mine, yours })
            | Self::Refuses(_, Refusal::Founding { mine, yours })
                if mine.min(yours) == Stage::Pending =>
            {
                Self::Broken(self.to_string())
            }
            failure => failure,
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::PermissionDenied => Self::Tls(error.to_string()),
            _ => Self::Broken(error.to_string()),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => write!(f, "refused by the peer: {refusal}"),
            Self::Excluded => write!(f, "refused by the peer: {EXCLUDED}"),
            Self::Refuses(node, Refusal::Cluster { .. }) => {
                write!(f, "refused {node}: it belongs to another cluster")
            }
            Self::Refuses(node, Refusal::Node { .. }) => {
                write!(f, "refused {node}: it takes this node for another")
            }
            Self::Refuses(node, Refusal::Version { .. }) => {
                write!(f, "refused {node}: it speaks another version of the protocol")
            }
            Self::Unsupported { node, version } => {
                let caller = node.map_or("a peer".into(), |node| node.to_string());
                write!(f, "refused {caller}: {}", Refusal::Version { mine: *version })
            }
            Self::Refuses(node, Refusal::UnknownNode) => {
                write!(f, "refused {node}: it is no member of any group")
            }
            Self::Refuses(node, Refusal::Duplicate) => {
                write!(f, "refused {node}: another process is connected as that node")
            }
            Self::Refuses(node, Refusal::NoMember) => {
                write!(f, "refused {node}: it was removed from the members")
            }
            Self::Refuses(node, Refusal::Founding { mine, yours }) => {
                write!(f, "refused {node}: ")?;
                explain_founding(f, *mine, *yours)
            }
            Self::Refuses(node, Refusal::Engine) => {
                write!(
                    f,
                    "refused {node}: it runs another engine; compare `engine` in both configurations"
                )
            }
            Self::Refuses(node, Refusal::Replaced { known: Incarnation(0) }) => {
                write!(
                    f,
                    "refused {node}: it was repaired or is to join, and the members do not name it yet"
                )
            }
            Self::Refuses(node, Refusal::Replaced { known }) => write!(
                f,
                "refused {node}: it was known by incarnation {:016x}; its directory was emptied or \
                 replaced",
                known.0
            ),
            Self::Refuses(_, Refusal::Unproven) => {
                write!(f, "refused a peer: it speaks no TLS, or shows no certificate of a node")
            }
            Self::Key { is_set_here: true } => write!(
                f,
                "the peer uses another key or none: compare `synod key show FILE` on both machines"
            ),
            Self::Key { is_set_here: false } => {
                write!(
                    f,
                    "the peer uses a key, and this process has none: give the group's --key-file"
                )
            }
            Self::Untrusted(why) => write!(f, "refused a peer: {why}"),
            Self::Tls(why) => write!(f, "no TLS with a peer: {why}"),
            Self::Broken(why) => write!(f, "no connection: {why}"),
            Self::Garbage(why) => write!(f, "not a peer of this protocol: {why}"),
        }
    }
}

/// Explains why a node at the stage `own` has no link to one at the stage `peer`.
fn explain_founding(f: &mut fmt::Formatter<'_>, own: Stage, peer: Stage) -> fmt::Result {
    let name = |stage| match stage {
        Stage::Pending => "no cluster yet".into(),
        Stage::Unnamed => "a cluster without a founding id".into(),
        Stage::Founded(id) => format!("founding {id}"),
    };
    write!(f, "it belongs to {}, and this node to {}", name(peer), name(own))?;
    if own.min(peer) == Stage::Pending {
        return Ok(());
    }
    write!(f, "; the cluster was founded twice; if a node lacks its volume, put it back")
}
