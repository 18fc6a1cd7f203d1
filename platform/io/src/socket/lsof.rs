//! Asks `lsof`, which is part of macOS. Without root, it lists only the user's own sockets.

use std::io;
use std::net::SocketAddr;
use std::process::Command;

use super::Transport;

#[cfg_attr(target_os = "linux", expect(dead_code, reason = "Linux tests only the parser"))]
pub(super) fn owner(
    transport: Transport,
    address: SocketAddr,
    peer: SocketAddr,
) -> io::Result<Option<u32>> {
    let protocol = if transport == Transport::Tcp { "TCP" } else { "UDP" };
    let filter = format!("-i{protocol}:{}", address.port());
    let listing = Command::new("/usr/sbin/lsof").args(["-nPw", "-Fun", &filter]).output()?;

    let mut names = vec![format!("{address}->{peer}")];
    if transport == Transport::Udp || peer.port() == 0 {
        names.extend([address.to_string(), format!("*:{}", address.port())]);
    }
    Ok(find(&String::from_utf8_lossy(&listing.stdout), &names))
}

/// Each line has a letter and a value. A process's uid (`u`) precedes the names of its sockets (`n`).
fn find(listing: &str, names: &[String]) -> Option<u32> {
    let mut uid = None;
    for line in listing.lines() {
        match line.split_at_checked(1) {
            Some(("u", value)) => uid = value.parse().ok(),
            Some(("n", name)) if names.iter().any(|wanted| wanted == name) => return uid,
            _ => {}
        }
    }
    None
}

#[test]
fn the_two_ends_of_a_connection_have_their_own_users() {
    let listing = "p7\nu501\nf9\nn127.0.0.1:7101->127.0.0.1:5000\n\
                   p8\nu502\nf3\nn127.0.0.1:5000->127.0.0.1:7101\n";
    assert_eq!(find(listing, &["127.0.0.1:5000->127.0.0.1:7101".into()]), Some(502));
    assert_eq!(find(listing, &["127.0.0.1:500->127.0.0.1:7101".into()]), None);
}
