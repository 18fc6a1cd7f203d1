//! A whole group at one UDP port, for measuring the program `synod gossip join` in real time.
//!
//! One settled member answers for all others. Its own probes and exchanges all go to the program,
//! which therefore receives as many as any member of the group.

use std::net::UdpSocket;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synod_codec::{frame, hash};
use synod_engine::{Instant, NodeId};

use super::{ADDRESS, Member, Message, id};
use crate::network::Node;

/// The server's kind of frame, and the name of its default group.
const KIND: u8 = b'G';
const GROUP: &[u8] = b"synod";

#[derive(Serialize, Deserialize)]
struct Datagram {
    from: NodeId,
    to: Option<NodeId>,
    body: Message,
}

/// Serves one program at a time, until the process is killed.
pub fn serve(size: u64) -> ! {
    let socket = UdpSocket::bind(ADDRESS).expect("the port is free");
    socket.set_read_timeout(Some(Duration::from_millis(10))).expect("the timeout is not zero");
    let mut group = Member::settled(0, size);
    println!("{size} members wait for `synod gossip join {ADDRESS}`");

    let started = std::time::Instant::now();
    let mut buffer = [0; 2_048];
    let mut program = None;
    loop {
        let mut received = Vec::new();
        if let Ok((size, source)) = socket.recv_from(&mut buffer)
            && let Some((KIND, _, payload)) = frame::exactly(&buffer[..size])
            && let Ok(Datagram { from, body, .. }) = synod_codec::decode(payload)
        {
            program = Some((from, source));
            received.push((from, body));
        }

        // Before the program has started, all probes would fail.
        let Some((to, address)) = program else { continue };
        for (_, body) in group.run(Instant::START + started.elapsed(), received) {
            let datagram = Datagram { from: id(0), to: Some(to), body };
            let mut bytes = Vec::new();
            frame::write(KIND, hash(GROUP) as u32, &mut bytes, |out| {
                synod_codec::encode(&datagram, out);
            });
            // The protocols repeat what is lost.
            socket.send_to(&bytes, address).ok();
        }
    }
}
