//! The facts that members report about themselves, beyond the engine's status.

use serde::{Deserialize, Serialize};
use synod_engine::NodeId;
use synod_io::clock;

use super::Mesh;

/// The lead of another host's wall clock from which it is reported.
const MAX_LEAD_NS: u64 = 2_000_000_000;
/// Number of readings without that lead after which the clocks agree again.
const AGREEING_READINGS: u32 = 30;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Condition {
    /// The sender's wall clock.
    pub(super) wall_ns: u64,
    /// The reason why a takeover would fail at the arbiter, as the predicate of a sentence.
    pub(crate) arbiter: Option<String>,
    /// The difference from another host's clock, in the same form.
    pub(super) clock: Option<String>,
    /// Whether the sender is a relay that takes no more clients, or a primary without room for its log.
    pub(crate) is_full: bool,
}

impl Condition {
    pub(super) fn remarks(&self) -> impl Iterator<Item = &String> {
        self.arbiter.iter().chain(&self.clock)
    }

    /// The remarks that `earlier` lacks. Details after a colon vary, and are no news.
    fn news(&self, earlier: &Self) -> Vec<String> {
        let gist = |remark: &String| remark.split(':').next().map(str::to_owned);
        let is_new = |remark: &&String| earlier.remarks().all(|old| gist(old) != gist(remark));
        let mut news: Vec<_> = self.remarks().filter(is_new).cloned().collect();
        if earlier.arbiter.is_some() && self.arbiter.is_none() {
            news.push("can rely on the arbiter again".into());
        }
        news
    }
}

/// The lead of a replica's wall clock over this host's.
pub(super) struct Lead {
    seconds: u64,
    readings_left: u32,
}

impl Mesh {
    pub(super) fn on_condition(&mut self, from: NodeId, condition: Condition) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        // A delay makes a clock look late, so only the host that is behind can be sure.
        let lead_ns = condition.wall_ns.saturating_sub(clock::now_ns());
        if lead_ns > MAX_LEAD_NS && peer.contact.listeners.is_none() {
            let seconds = (lead_ns + 500_000_000) / 1_000_000_000;
            peer.lead = Some(Lead { seconds, readings_left: AGREEING_READINGS });
        } else {
            peer.lead.take_if(|lead| {
                lead.readings_left -= 1;
                lead.readings_left == 0
            });
        }

        if self.own.listeners.is_some() {
            let news = condition.news(&peer.condition).into_iter();
            self.news.extend(news.map(|remark| format!("replica {} {remark}", from.0)));
        }
        peer.condition = condition;
    }

    /// Compares this replica's clock with those of the others. Only replicas give the guest its time.
    pub(super) fn compare_clocks(&mut self) {
        let linked = self.peers.values().filter(|peer| peer.link.is_some());
        let leads =
            linked.filter_map(|peer| Some((peer.lead.as_ref()?.seconds, peer.contact.address)));
        let clock =
            leads.max().filter(|_| self.own.listeners.is_none()).map(|(seconds, address)| {
                format!(
                    "has a clock that differs: it is {seconds} s behind that of {}",
                    address.ip()
                )
            });
        self.update_condition(|condition| condition.clock = clock);
    }

    /// Changes this member's condition. The next gossip carries it.
    pub(crate) fn update_condition(&mut self, change: impl FnOnce(&mut Condition)) {
        let earlier = self.condition.clone();
        change(&mut self.condition);
        let news = self.condition.news(&earlier).into_iter();
        self.news.extend(news.map(|remark| format!("replica {} {remark}", self.own.id.0)));
    }

    /// The condition of this member, or the last one that another has reported.
    pub(super) fn condition_of(&self, id: NodeId) -> Option<&Condition> {
        if id == self.own.id {
            Some(&self.condition)
        } else {
            Some(&self.peers.get(&id)?.condition)
        }
    }
}
