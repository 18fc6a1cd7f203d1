//! A member's answers to storage nodes, which ask whether their callers may send a request.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use synod_engine::{NodeId, SmallMap};
use synod_fs_client::wire::{Action, Authorization, Declined, Inquiry, Presented};
use synod_http::{Caller, Origin, Unidentified};
use synod_io::socket::own_uid;
use synod_io::sync::lock;
use synod_rights::{CLUSTER, Kind, Names};
use synod_tls::{Source, Tls};

use crate::master::Master;
use crate::permit::{FS, is_unrestricted, verdict};

/// Maximum number of remembered callers. Beyond it, all are forgotten.
const MAX_CALLERS: usize = 4_096;
/// Time for which a disk's report of an old revocation list counts.
const OUTDATED_TIME: Duration = Duration::from_secs(3);

/// Identifies the callers of storage nodes.
pub(crate) struct Callers {
    /// This node's TLS, for its revocation list.
    tls: Option<Tls>,
    /// Remembered so that a password is not verified for every request.
    known: Mutex<HashMap<Presented, Caller>>,
    /// The disks with an older revocation list than this node's, and the time of their last report.
    outdated: Mutex<SmallMap<NodeId, Instant>>,
}

impl Callers {
    pub(crate) fn new(tls: Option<Tls>) -> Self {
        Self { tls, known: Mutex::default(), outdated: Mutex::default() }
    }

    fn is_outdated(&self, revoked: u64) -> bool {
        self.tls.as_ref().is_some_and(|tls| revoked < tls.revoked() as u64)
    }

    /// Records the length of a disk's revocation list.
    pub(crate) fn note_revocations(&self, disk: NodeId, revoked: u64) {
        if self.is_outdated(revoked) {
            lock(&self.outdated).insert(disk, Instant::now());
        }
    }

    /// The disks that still accept revoked certificates of nodes and of root.
    pub(crate) fn outdated_disks(&self) -> Vec<NodeId> {
        let mut outdated = lock(&self.outdated);
        outdated.retain(|_, at| at.elapsed() < OUTDATED_TIME);
        outdated.keys().copied().collect()
    }

    async fn identify(
        &self,
        node: &Caller,
        presented: Presented,
        own_ip: IpAddr,
    ) -> Result<Caller, Unidentified> {
        if let Some(caller) = lock(&self.known).get_mut(&presented) {
            caller.refresh();
            if caller.is_valid() {
                return Ok(caller.clone());
            }
        }
        let name = presented.certificate_name.clone();
        let source = match presented.address.to_canonical() {
            // The storage node vouches for the caller, or the caller is this member, whose list of
            // members has only the others.
            ip if ip.is_loopback() || ip == own_ip.to_canonical() => Source::User(own_uid()),
            ip if ip.is_unspecified() => Source::Unknown,
            ip => Source::Host(ip),
        };
        let origin = Origin::new(presented.address, presented.is_secure, name).with_source(source);
        let caller = node.identify_client(&origin, presented.authorization.as_deref()).await?;

        // The rights of an address change with the members.
        if caller.name().is_none() {
            return Ok(caller);
        }
        let mut known = lock(&self.known);
        if known.len() >= MAX_CALLERS {
            known.clear();
        }
        known.insert(presented, caller.clone());
        Ok(caller)
    }
}

impl Master {
    /// Answers the inquiry of `node`, which has been authorized to send one, and has reached this
    /// member at `own_ip`.
    pub(crate) async fn answer_inquiry(
        &self,
        node: &Caller,
        Inquiry { caller: presented, revoked, action }: Inquiry,
        own_ip: IpAddr,
    ) -> Result<Authorization, Declined> {
        let lacks_revocations =
            presented.certificate_name.is_some() && self.callers.is_outdated(revoked);
        let caller = match self.callers.identify(node, presented, own_ip).await {
            Ok(caller) => caller,
            Err(Unidentified::NotYet) => {
                return Err(Declined::Refused("this node has not loaded its users yet".into()));
            }
            Err(denied) => return Ok(Authorization::Denied(denied.to_string())),
        };
        if lacks_revocations {
            let why = "the storage node has an older revocation list than the members, so it \
                       cannot trust certificates; update the file of its --revoked";
            return Ok(verdict(Err(caller.deny(why.into()))));
        }
        let verdict = match action {
            Action::Connect if caller.is_stranger() => {
                verdict(caller.may(Kind::Read.on(FS, Names::Any)))
            }
            Action::Connect => Authorization::Allowed,
            Action::ReadMetrics => verdict(caller.may(Kind::Read.on(CLUSTER, Names::All))),
            Action::Send(within, encoded) => match synod_codec::decode(&encoded) {
                Ok(request) => self.authorize(&caller, &request, within).await,
                Err(error) => return Err(Declined::Refused(error.to_string())),
            },
            _ => return Err(Declined::Refused("the action is unknown".into())),
        };
        let is_unrestricted = verdict == Authorization::Allowed && is_unrestricted(&caller);
        Ok(if is_unrestricted { Authorization::Unrestricted } else { verdict })
    }
}
