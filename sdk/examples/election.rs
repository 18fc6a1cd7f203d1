//! Elects a leader by messages in total order:
//! `cargo run -p synod-sdk -F examples --example election`.
//!
//! A member without a leader announces itself as a candidate. All members receive the candidates in
//! the same order and take the first as the leader, so no votes are counted. When the leader fails,
//! all see the view change at the same point among the messages, and a new election begins.

use std::collections::BTreeMap;
use std::error::Error;

use synod_sdk::coordinate::multicast::{Config, Event, Events, Group, Order};

/// A member of the group and its events.
type Voter = (Group, Events);

/// Stands for election once `count` members are present. Returns the id of the winner.
async fn elect(voter: &mut Voter, count: usize) -> Result<u64, Box<dyn Error>> {
    let (group, events) = voter;
    let mut is_complete = false;
    while let Some(event) = events.next().await {
        match event? {
            Event::View { members, .. } if members.len() == count => {
                is_complete = true;
                group.cast(Order::Total, "I stand for election").await?;
            }
            // Candidates of a view that is over do not count.
            Event::View { .. } => is_complete = false,
            Event::Delivered { sender, .. } if is_complete => return Ok(sender.0),
            _ => {}
        }
    }
    Err("the group has ended".into())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let hosts = ["127.0.0.1:17480", "127.0.0.1:17481", "127.0.0.1:17482"];
    let mut voters = BTreeMap::new();
    for member in 0..hosts.len() {
        voters.insert(member as u64, Group::join(&Config::new(member, hosts))?);
    }
    while voters.len() > 1 {
        let (mut elected, count) = (Vec::new(), voters.len());
        for voter in voters.values_mut() {
            elected.push(elect(voter, count).await?);
        }
        println!("{count} voters have elected {elected:?}; the leader crashes");
        assert!(elected.iter().all(|leader| *leader == elected[0]));
        voters.remove(&elected[0]);
    }
    Ok(())
}
