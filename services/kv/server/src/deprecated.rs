//! Released items that have a replacement.

use synod_http::HttpServer;
use synod_runtime::Call;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::ticks::{TICK_INTERVAL, evictions, tick};
use crate::{ReplyTo, Server, Watched};

impl Server {
    /// The former name of [`report_services_of`](Self::report_services_of).
    #[deprecated(note = "renamed to `report_services_of`")]
    pub fn tells_of(&self, shown: HttpServer) {
        self.report_services_of(shown);
    }

    /// Advances the store's time while this node leads and sessions are open, unless the group has
    /// the duties [`SessionClock`](crate::SessionClock). Never returns.
    #[deprecated(note = "start the group with the duties `SessionClock`")]
    pub async fn keep_time(&self) {
        let (handle, feed) = (&self.shared.handle, &self.shared.feed);
        let leadership = handle.leader_changes();
        loop {
            let (epoch, start) = (leadership.borrow().leading_epoch(), Instant::now());
            sleep(TICK_INTERVAL).await;
            let still_leads = epoch.is_some() && epoch == leadership.borrow().leading_epoch();
            if !still_leads || feed.sessions() == 0 || feed.has_session_clock() {
                continue;
            }
            let proposer = handle.clone();
            let evict = move |state: &Watched, _| {
                evictions(state).for_each(|close| proposer.propose(close, ReplyTo::nobody()));
            };
            handle.call(Call::Consult { look: Box::new(evict), reply: ReplyTo::nobody() });
            let (reply, outcome) = oneshot::channel();
            handle.propose(tick(start.elapsed()), ReplyTo::node(reply));
            // The next tick waits for this one, whatever its outcome.
            outcome.await.ok();
        }
    }
}
