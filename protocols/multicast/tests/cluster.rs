//! A group whose messages all have the same latency, unless a test drops, delays or injects them.

use std::time::Duration;

use bytes::Bytes;
use synod_engine::NodeId;
use synod_multicast::{Config, Event, Multicast, Order, Request};
pub(crate) use synod_stage::Fate;
use synod_stage::{Stepper, TimedCluster};

pub(crate) const HOP: Duration = Duration::from_micros(100);

pub(crate) type Cluster = TimedCluster<Multicast>;

pub(crate) trait Group {
    /// Starts `count` members, numbered from 1, and runs until they share a view.
    fn new(count: u64, adjust: impl Fn(&mut Config)) -> Self;

    /// Creates `count` members without starting them.
    fn empty(count: u64, adjust: impl Fn(&mut Config)) -> Self;

    /// Multicasts each text, in one batch.
    fn cast(&mut self, id: u64, order: Order, texts: &[&str]);

    fn cast_bytes(&mut self, id: u64, order: Order, uniform: bool, payloads: Vec<Bytes>);

    /// Takes the messages delivered to a member since the last call, as "sender: text".
    fn delivered(&mut self, id: u64) -> Vec<String>;
}

impl Group for Cluster {
    fn new(count: u64, adjust: impl Fn(&mut Config)) -> Self {
        let mut cluster = Self::empty(count, adjust);
        (1..=count).for_each(|id| cluster.start(id));
        cluster.run(400);
        let size = cluster.engine(1).members().len() as u64;
        assert_eq!(size, count, "they found each other");
        cluster
    }

    fn empty(count: u64, adjust: impl Fn(&mut Config)) -> Self {
        let members = (1..=count).map(|id| {
            let mut config = Config::new(NodeId(id), (1..=count).map(NodeId));
            adjust(&mut config);
            config.check().expect("the configuration is valid");
            Stepper::recover(config, []).with_seed(id)
        });
        let mut cluster = Self::of(members, HOP);
        cluster.members_in = |event| match event {
            Event::View { members, .. } => Some(members.iter().map(|member| member.node).collect()),
            _ => None,
        };
        cluster
    }

    fn cast(&mut self, id: u64, order: Order, texts: &[&str]) {
        let payloads = texts.iter().map(|text| Bytes::copy_from_slice(text.as_bytes()));
        self.cast_bytes(id, order, false, payloads.collect());
    }

    fn cast_bytes(&mut self, id: u64, order: Order, uniform: bool, payloads: Vec<Bytes>) {
        self.request(
            id,
            payloads.into_iter().map(|payload| Request::Cast { order, uniform, payload }),
        );
    }

    fn delivered(&mut self, id: u64) -> Vec<String> {
        let events = self.events(id).into_iter();
        let texts = events.filter_map(|event| match event {
            Event::Delivered { sender, payload, .. } => {
                Some(format!("{sender}: {}", String::from_utf8_lossy(&payload)))
            }
            Event::Earlier { sender, payload, .. } => {
                Some(format!("earlier {sender}: {}", String::from_utf8_lossy(&payload)))
            }
            _ => None,
        });
        texts.collect()
    }
}
