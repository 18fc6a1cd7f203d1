//! An operator who upgrades the cluster, restarts servers, and starts and cancels drains.

use std::rc::Rc;
use std::time::Duration;

use synod_fs_namespace::{Answer, Query, Roster};

use crate::client::Client;
use crate::world::World;

const TIMEOUT: Duration = Duration::from_secs(1);
const ROSTER_INTERVAL_MS: u64 = 500;
const ACTION_INTERVAL_MS: u64 = 1_000;
const RESTART_MS: u64 = 5_000;

impl World {
    pub(crate) fn start_operator(self: &Rc<Self>) {
        // The other runs are upgraded at some point, or never.
        let (is_upgraded, members) = (self.below(5) < 3, self.servers().into_iter().collect());
        let is_extended = is_upgraded && self.below(4) > 0;
        self.roster.replace(Roster { is_upgraded, is_extended, members, ..Roster::default() });
        self.tasks.spawn(None, self.clone().send_rosters());
        self.tasks.spawn(None, self.clone().operate());
    }

    async fn send_rosters(self: Rc<Self>) {
        let client = Client::new(&self, None, TIMEOUT);
        loop {
            let roster = self.roster.borrow().clone();
            // If this fails, the next roster replaces it.
            drop(client.query(Query::Roster(roster)).await);
            self.sleep_ms(ROSTER_INTERVAL_MS).await;
        }
    }

    async fn operate(self: Rc<Self>) {
        let (client, count) = (Client::new(&self, None, TIMEOUT), self.servers().len());
        let have_reported =
            |answer| matches!(answer, Ok(Answer::Servers(all)) if all.len() == count);
        while !have_reported(client.query(Query::Servers).await) {
            self.sleep_ms(ROSTER_INTERVAL_MS).await;
        }
        while !self.is_calm.get() {
            if let Some(action) = self.act() {
                self.log(format_args!("operator: {action}: {:?}", self.roster.borrow()));
                self.cover(true, action);
            }
            self.sleep_ms(ACTION_INTERVAL_MS).await;
        }
    }

    /// Takes a random action or none. Returns the action's coverage point.
    fn act(self: &Rc<Self>) -> Option<&'static str> {
        let (server, mut roster) = (self.any_server(), self.roster.borrow_mut());
        match (roster.is_upgraded, self.below(8)) {
            (false, 1) => {
                roster.is_upgraded = true;
                Some("upgraded")
            }
            (true, 5 | 6) if !roster.is_extended => {
                roster.is_extended = true;
                Some("extended")
            }
            (true, 1) => roster.draining.pop_first().map(|_| "drain cancelled"),
            // Three servers stay, so that every chunk can have its three copies in the end.
            (true, 2 | 3) if roster.members.len() - roster.draining.len() > 3 => {
                roster.draining.insert(server);
                Some("drain begun")
            }
            (true, 4) if self.has_crashes() => {
                roster.restarting.insert(server);
                self.crash(server);
                let world = self.clone();
                self.tasks.spawn(None, async move {
                    world.sleep_ms(RESTART_MS).await;
                    world.roster.borrow_mut().restarting.remove(&server);
                });
                Some("planned restart")
            }
            _ => None,
        }
    }
}
