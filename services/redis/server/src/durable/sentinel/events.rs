//! Sentinel's events, which each node derives from its own view and sends to its own subscribers.

use std::sync::Arc;

use synod_engine::SmallMap;
use synod_io::sync::lock;
use synod_redis_durable::Channel;

use super::commands::{other_sentinels, sentinel_id};
use crate::durable::directory::View;
use crate::durable::node::Node;
use crate::session::endpoint;

/// A channel and a message.
type Event = (&'static str, String);

/// The cluster as the subscribers know it. Addresses are written as in events: host, space, port.
#[derive(Default)]
struct Announced {
    master: Option<String>,
    is_master_down: bool,
    /// Whether each replica and sentinel is up, by the start of its events: kind, name and address.
    instances: SmallMap<String, bool>,
}

fn spaced(address: &str) -> String {
    let (host, port) = endpoint(address);
    format!("{host} {port}")
}

fn instances(own: &Node, view: &View) -> SmallMap<String, bool> {
    let replicas = view.replicas().map(|(follower, card)| {
        (format!("slave {} {}", card.address, spaced(&card.address)), follower.is_up())
    });
    let sentinels = other_sentinels(own, view).map(|(node, address, is_up)| {
        (format!("sentinel {} {}", sentinel_id(own, node), spaced(address)), is_up)
    });
    replicas.chain(sentinels).collect()
}

impl Announced {
    fn lose_master(&mut self, name: &str) -> Vec<Event> {
        let was_down = std::mem::replace(&mut self.is_master_down, true);
        let master = self.master.as_ref().filter(|_| !was_down);
        Vec::from_iter(master.map(|master| ("+sdown", format!("master {name} {master}"))))
    }

    fn update(&mut self, name: &str, master: &str, now: SmallMap<String, bool>) -> Vec<Event> {
        let mut events = Vec::new();
        let was_down = std::mem::take(&mut self.is_master_down);
        let old = self.master.replace(master.into());
        if old.as_deref() != Some(master) {
            // A client that subscribed before this node knew a master may still use an earlier one.
            let old = old.as_deref().unwrap_or(master);
            events.push(("+switch-master", format!("{name} {old} {master}")));
        } else if was_down {
            events.push(("-sdown", format!("master {name} {master}")));
        }

        let about = |instance: &str| format!("{instance} @ {name} {master}");
        for (instance, is_up) in &now {
            let was_up = self.instances.remove(instance).unwrap_or_else(|| {
                let channel = if instance.starts_with("slave") { "+slave" } else { "+sentinel" };
                events.push((channel, about(instance)));
                true
            });
            if was_up != *is_up {
                events.push((if was_up { "+sdown" } else { "-sdown" }, about(instance)));
            }
        }

        // The rest have left the cluster, except for the replica that has become the master.
        for (instance, was_up) in std::mem::replace(&mut self.instances, now) {
            if was_up && !instance.ends_with(&format!(" {master}")) {
                events.push(("+sdown", about(&instance)));
            }
        }
        events
    }
}

/// Publishes the changes of the node's view. Runs until its thread ends.
pub(super) async fn publish(node: Arc<Node>) {
    let (name, front) = (node.settings.master_name(), &node.announcement().sentinel);
    let (mut changes, mut announced) = (node.directory.changes(), Announced::default());
    loop {
        let events = match node.directory.usable_view().await {
            Some(view) => {
                announced.update(name, &spaced(&view.leader.address), instances(&node, &view))
            }
            None => announced.lose_master(name),
        };
        for (channel, message) in events {
            lock(&front.subscribers).publish(
                Channel::Plain,
                channel.as_bytes(),
                message.as_bytes(),
            );
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn update(announced: &mut Announced, master: &str, others: &[(&str, bool)]) -> Vec<String> {
        let others = others.iter().map(|(instance, is_up)| ((*instance).into(), *is_up));
        let events = announced.update("jobs", master, others.collect());
        events.into_iter().map(|(channel, message)| format!("{channel} {message}")).collect()
    }

    #[test]
    fn each_change_is_announced_once() {
        let announced = &mut Announced::default();
        assert_eq!(announced.lose_master("jobs"), []);
        assert_eq!(
            update(announced, "a 1", &[("slave b:1 b 1", true)]),
            ["+switch-master jobs a 1 a 1", "+slave slave b:1 b 1 @ jobs a 1"]
        );
        assert_eq!(update(announced, "a 1", &[("slave b:1 b 1", true)]), [""; 0]);

        assert_eq!(announced.lose_master("jobs"), [("+sdown", "master jobs a 1".into())]);
        assert_eq!(announced.lose_master("jobs"), []);
        assert_eq!(
            update(announced, "b 1", &[("slave a:1 a 1", false)]),
            [
                "+switch-master jobs a 1 b 1",
                "+slave slave a:1 a 1 @ jobs b 1",
                "+sdown slave a:1 a 1 @ jobs b 1"
            ]
        );

        announced.lose_master("jobs");
        assert_eq!(
            update(announced, "b 1", &[("slave a:1 a 1", true)]),
            ["-sdown master jobs b 1", "-sdown slave a:1 a 1 @ jobs b 1"]
        );
        assert_eq!(update(announced, "b 1", &[]), ["+sdown slave a:1 a 1 @ jobs b 1"]);
    }
}
