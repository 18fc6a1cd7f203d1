//! An operator who upgrades the cluster, restarts servers, and starts and cancels a drain.

use synod_engine::NodeId;
use synod_namespace::{Answer, Query};

use crate::world::World;

impl World {
    pub(crate) fn start_operator(&mut self) {
        self.send_roster();
        self.await_servers();
    }

    fn await_servers(&mut self) {
        self.query(Query::Servers, |world, answer| {
            let Ok(Answer::Servers(servers)) = answer else { unreachable!() };
            let have_reported = servers.len() == world.servers.len();
            world.after(300, if have_reported { Self::operate } else { Self::await_servers });
        });
    }

    fn send_roster(&mut self) {
        let roster = Query::Roster(self.roster.clone());
        self.query(roster, |world, _| world.after(500, Self::send_roster));
    }

    fn operate(&mut self) {
        if self.is_calm {
            return;
        }
        let count = self.servers.len() as u64;
        let server = NodeId(1 + self.dice.below(count));
        match (self.roster.is_upgraded, self.dice.below(8)) {
            (false, 0) => {
                self.roster.is_upgraded = true;
                self.points.push("upgraded");
            }
            (true, 0) => {
                self.roster.restarting.insert(server);
                self.crash(server);
                self.points.push("planned restart");
                self.after(5_000, move |world| {
                    world.roster.restarting.remove(&server);
                });
            }
            (true, 1) if self.roster.draining.pop_first().is_some() => {
                self.points.push("drain cancelled");
            }
            // Three servers stay, so that every chunk can have its three copies in the end.
            (true, 2 | 3) if count - self.roster.draining.len() as u64 > 3 => {
                self.roster.draining.insert(server);
                self.points.push("drain begun");
            }
            _ => {}
        }
        self.after(1_000, Self::operate);
    }
}
