//! The membership of a multicast group, on interfaces in a network namespace.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use synod_runtime::udp::{Membership, Socket};

use crate::namespace::{add_interface, ip, is_isolated};

/// Whether a datagram sent to the group via this address reaches the member.
async fn reaches(member: &mut Membership, via: IpAddr, timeout: Duration) -> bool {
    let sender = Socket::bind((via, 0).into()).unwrap();
    sender.cast_via(via).unwrap();
    sender.send(GROUP.parse().unwrap(), b"x", 1).unwrap();
    let arrival = async {
        while !member.socket.receive(|_, _| {}).unwrap() {
            member.socket.readable().await.unwrap();
        }
    };
    tokio::time::timeout(timeout, arrival).await.is_ok()
}

const GROUP: &str = "239.255.77.71:7471";
const LONG: Duration = Duration::from_secs(30);

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn a_member_on_loopback_gets_nothing_from_the_network() {
    if !is_isolated() {
        return;
    }
    let via = add_interface("10.9.0.1");
    let mut outer = Membership::join(GROUP.parse().unwrap(), via).unwrap();
    let mut local = Membership::join(GROUP.parse().unwrap(), [127, 0, 0, 1].into()).unwrap();
    assert!(reaches(&mut outer, via, LONG).await);
    assert!(!reaches(&mut local, via, Duration::from_millis(100)).await);
}

#[tokio::test]
#[ignore = "ci: needs root and namespaces"]
async fn a_member_follows_an_interface_that_is_created_again() {
    if !is_isolated() {
        return;
    }
    let via = add_interface("10.9.0.1");
    let mut member = Membership::join(GROUP.parse().unwrap(), via).unwrap();
    let mut now = Instant::now();
    let mut renew = |member: &mut Membership| {
        now += Duration::from_secs(1);
        member.renew(now)
    };
    for is_absence_seen in [false, true] {
        assert!(!renew(&mut member));
        ip("link del lan");
        assert!(!is_absence_seen || !renew(&mut member));
        add_interface("10.9.0.1");
        assert!(renew(&mut member) && reaches(&mut member, via, LONG).await);
    }
}
