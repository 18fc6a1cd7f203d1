//! The protocol as release 0.1.6 speaks it. The next release deletes this module.

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_net::hello::Version;
use synod_tls::{DENIED, Denial};

use super::{Declined, Welcome};

pub(super) const VERSION: Version = Version::WITHOUT_HELLO;

/// A [`Welcome`] in the compact encoding: the cluster, the node and the leader.
#[derive(Serialize, Deserialize)]
pub(super) struct Greeting(u64, NodeId, Option<String>);

impl From<&Welcome> for Greeting {
    fn from(welcome: &Welcome) -> Self {
        Self(welcome.cluster, welcome.node, welcome.leader.clone())
    }
}

impl From<Greeting> for Welcome {
    fn from(Greeting(cluster, node, leader): Greeting) -> Self {
        Self { cluster, node, leader }
    }
}

/// A client of 0.1.6 repeats a refused request, unless the reason begins like a denial of access.
pub(super) fn for_client(declined: Declined) -> Declined {
    match declined {
        Declined::Denied(why) => Declined::Refused(format!("{DENIED}: {why}")),
        other => other,
    }
}

pub(super) fn from_node(declined: Declined) -> Declined {
    match declined {
        Declined::Refused(why) if Denial::decode(&why).is_some() => Declined::Denied(why),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use synod_codec::{decode, try_encode};

    use super::*;

    #[test]
    fn a_greeting_has_the_bytes_of_0_1_6() {
        let bytes = b"\x07\x02\x01\x03a:1";
        let welcome = Welcome::from(decode::<Greeting>(bytes).unwrap());
        assert_eq!((welcome.cluster, welcome.node), (7, NodeId(2)));
        assert_eq!(welcome.leader.as_deref(), Some("a:1"));
        assert_eq!(try_encode(&Greeting::from(&welcome)).unwrap(), bytes);
    }

    #[test]
    fn only_a_denial_stops_the_retries_in_either_direction() {
        let denied = b"\x01\x15permission denied: no";
        assert_eq!(try_encode(&for_client(Declined::Denied("no".into()))).unwrap(), denied);
        assert!(matches!(from_node(decode(denied).unwrap()), Declined::Denied(_)));

        let refused = b"\x01\x04busy";
        assert_eq!(try_encode(&for_client(Declined::Refused("busy".into()))).unwrap(), refused);
        assert!(matches!(from_node(decode(refused).unwrap()), Declined::Refused(_)));
    }
}
