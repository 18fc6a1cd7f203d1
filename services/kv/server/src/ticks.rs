//! The store's clock: while this node leads, it proposes ticks with the elapsed time.
//!
//! Only sessions depend on time. Without sessions no ticks are proposed, so an idle group can go
//! quiet. If too many sessions are open, the leader also closes the longest-idle ones, so that
//! repeatedly crashing clients cannot block writes. It uses the ordinary close command, which nodes
//! of every version apply alike.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use synod_codec::encode;
use synod_consensus::Role;
use synod_kv::limits::CROWDED_SESSIONS;
use synod_kv::message::Command;
use synod_runtime::{Call, Handle};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::feed::Feed;
use crate::outbox::ReplyTo;
use crate::watched::Watched;

/// Interval between ticks. Sessions last tens of seconds.
const EVERY: Duration = Duration::from_secs(1);

/// Proposes a tick every second while the node leads and a session is open. Never returns.
///
/// At most one tick is in flight. After a period without quorum, in which clients could not renew
/// either, the clock advances by one bounded tick and sessions survive.
pub(crate) async fn run(handle: Handle<Watched, ReplyTo>, feed: Arc<Feed>, closed: Counter) {
    let leadership = handle.leader_changes();
    let under_way = Arc::new(AtomicBool::new(false));
    let mut beat = interval(EVERY);
    beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut told = Instant::now();
    let mut reign = None;
    loop {
        let now = beat.tick().await;
        let leads = *leadership.borrow();
        let current = (leads.role == Role::Leader).then_some(leads.epoch);
        if current.is_none() || current != reign || feed.sessions() == 0 {
            (reign, told) = (current, now);
            continue;
        }
        if feed.sessions() > CROWDED_SESSIONS {
            close_surplus(&handle, closed.clone());
        }
        if under_way.swap(true, Ordering::AcqRel) {
            continue;
        }
        let elapsed_ms = now.duration_since(told).as_millis() as u64;
        told = now;
        let mut command = Vec::new();
        encode(&Command::Tick { elapsed_ms }, &mut command);
        handle.propose(command.into(), ReplyTo::clock(under_way.clone()));
    }
}

/// Asks the store for the sessions to evict, and closes them.
fn close_surplus(handle: &Handle<Watched, ReplyTo>, closed: Counter) {
    let to = handle.clone();
    let look = move |watched: &Watched, _| {
        let surplus = watched.store().surplus_sessions();
        closed.inc_by(surplus.len() as u64);
        to.call_all(surplus.into_iter().map(|session| {
            let mut command = Vec::new();
            encode(&Command::Close { session }, &mut command);
            Call::Propose { command: command.into(), reply: ReplyTo::nobody() }
        }));
    };
    handle.call(Call::Consult { look: Box::new(look), reply: ReplyTo::nobody() });
}
