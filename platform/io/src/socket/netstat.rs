//! Asks Windows's `netstat` for the process of a socket, and `tasklist` whether it is the user's own.

use std::io;
use std::net::SocketAddr;
use std::process::Command;

use super::Transport;

/// Windows has no uids. This number stands for the user of this process.
pub(super) const OWN_UID: u32 = 1;

#[cfg_attr(not(windows), expect(dead_code, reason = "other systems test only the parser"))]
pub(super) fn owner(
    _: Transport,
    address: SocketAddr,
    peer: SocketAddr,
) -> io::Result<Option<u32>> {
    let run = |command: &mut Command| {
        command.output().map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let Some(pid) = find(&run(Command::new("netstat").arg("-ano"))?, address, peer) else {
        return Ok(None);
    };

    let user = std::env::var("USERNAME").map_err(io::Error::other)?;
    let filters = ["/FI", &format!("PID eq {pid}"), "/FI", &format!("USERNAME eq {user}")];
    let processes = run(Command::new("tasklist").args(["/NH", "/FO", "CSV"]).args(filters))?;
    Ok(processes.contains(&format!(",\"{pid}\",")).then_some(OWN_UID))
}

/// A line has the protocol, both addresses, a state in the user's language, and the process id.
fn find(listing: &str, address: SocketAddr, peer: SocketAddr) -> Option<u32> {
    listing.lines().find_map(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let [_, from, to, .., pid] = fields[..] else { return None };
        (from.parse() == Ok(address) && to.parse() == Ok(peer)).then(|| pid.parse().ok())?
    })
}

#[test]
fn the_two_ends_of_a_connection_have_their_own_processes() {
    let listing = "  TCP  127.0.0.1:7000  127.0.0.1:5000  ESTABLISHED  7\r\n\
                   TCP  127.0.0.1:5000  127.0.0.1:7000  ESTABLISHED  8\r\n";
    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    assert_eq!(find(listing, at(5000), at(7000)), Some(8));
    assert_eq!(find(listing, at(500), at(7000)), None);
}
