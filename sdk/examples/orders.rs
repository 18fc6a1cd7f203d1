//! An example of each order, with three members in one program:
//! `cargo run -p synod-sdk -F examples --example orders`.
//!
//! Real members are separate programs on separate machines, and use the same API.

use std::error::Error;

use synod_sdk::coordinate::multicast::{Config, Event, Events, Group, Order};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut members = join(["127.0.0.1:17470", "127.0.0.1:17471", "127.0.0.1:17472"]).await?;

    // Fifo: one member's messages arrive in the order in which they were sent.
    let (first, _) = &members[0];
    first.cast(Order::Fifo, "open the valve").await?;
    first.cast(Order::Fifo, "close the valve").await?;
    for (_, events) in &mut members {
        assert_eq!(receive(events, 2).await?, ["open the valve", "close the valve"]);
    }

    // Causal: an answer arrives after its question, though they come from two members.
    members[0].0.cast(Order::Causal, "who has the key?").await?;
    assert_eq!(receive(&mut members[1].1, 1).await?, ["who has the key?"]);
    members[1].0.cast(Order::Causal, "I have").await?;
    assert_eq!(receive(&mut members[2].1, 2).await?, ["who has the key?", "I have"]);
    receive(&mut members[0].1, 2).await?;
    receive(&mut members[1].1, 1).await?;

    // Total: all members receive all messages in the same order, even concurrent ones.
    for (at, (member, _)) in members.iter().enumerate() {
        member.cast(Order::Total, format!("bid of {at}")).await?;
    }
    let order = receive(&mut members[0].1, 3).await?;
    assert_eq!(receive(&mut members[1].1, 3).await?, order);
    assert_eq!(receive(&mut members[2].1, 3).await?, order);
    println!("everybody agrees on the order of the bids: {order:?}");

    // Unordered: delivered on arrival. Suits values that soon become stale.
    members[2].0.cast(Order::Unordered, "23 degrees").await?;
    assert_eq!(receive(&mut members[0].1, 1).await?, ["23 degrees"]);
    Ok(())
}

/// Three members that have found each other.
async fn join(hosts: [&str; 3]) -> Result<Vec<(Group, Events)>> {
    let mut members = Vec::new();
    for member in 0..hosts.len() {
        members.push(Group::join(&Config::new(member, hosts))?);
    }
    for (_, events) in &mut members {
        while let Some(event) = events.next().await {
            if matches!(event?, Event::View { members, .. } if members.len() == hosts.len()) {
                break;
            }
        }
    }
    Ok(members)
}

/// Receives the next `count` messages of a member.
async fn receive(events: &mut Events, count: usize) -> Result<Vec<String>> {
    let mut received = Vec::new();
    while received.len() < count
        && let Some(event) = events.next().await
    {
        if let Event::Delivered { payload, .. } = event? {
            received.push(String::from_utf8(payload.into())?);
        }
    }
    Ok(received)
}
