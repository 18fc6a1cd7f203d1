//! A process that runs the engine of rumor mongering on a UDP socket.
//!
//! The engine pushes, with feedback and a counter, as in table 1 of Demers et al. Each line of
//! standard input starts a rumor. The process prints these lines:
//!
//! | line | meaning |
//! |---|---|
//! | `ready` | the socket is open |
//! | `has TEXT` | the node has started or received a new rumor |
//! | `sent N` | a call has left with N rumors |
//! | `removed N` | the node has stopped spreading N more rumors |

use std::net::{SocketAddr, UdpSocket};
use std::sync::mpsc;
use std::time::Duration;
use std::{io, thread};

use synod_cli::exit::{Failure, Result};
use synod_cli::outln;
use synod_engine::{Engine, Input, Instant, NodeId, Random, Token};
use synod_gossip::{Config, Direction, Event, Gossip, Message, Request, Stop};
use synod_runtime::host::{Host, Outlets};

use crate::demo::cannot;
use crate::event::numbers;

/// Interval between a node's calls. Feedback must usually arrive within it.
pub(crate) const ROUND: Duration = Duration::from_millis(30);

/// Runs until the process is stopped. The arguments are `k=K`, the node's own address, and the
/// addresses of all nodes.
pub(crate) fn run(arguments: &[String]) -> Result<()> {
    let usage = || Failure::usage("expected k=K, the own address, and all addresses");
    let (k, addresses) = arguments.split_first().ok_or_else(usage)?;
    let k = numbers(k, "k={}").and_then(|[k]| u32::try_from(k).ok()).ok_or_else(usage)?;
    let addresses = addresses.iter().map(|address| address.parse().map_err(|_| usage()));
    let addresses: Vec<SocketAddr> = addresses.collect::<Result<_>>()?;
    let (own, all) = addresses.split_first().ok_or_else(usage)?;
    let id_of = |address| (0..).zip(all).find(|(_, at)| **at == address).map(|(id, _)| NodeId(id));

    let node = id_of(*own).ok_or_else(usage)?;
    let config = Config {
        direction: Direction::Push,
        stop: Stop::Counter(k),
        round_ms: ROUND.as_millis() as u64,
        ..Config::new(node, (0..all.len() as u64).map(NodeId))
    };
    config.check().map_err(|error| Failure::usage(error.to_string()))?;
    let random = Random::new(synod_io::random::u64());
    let mut host = Host::new(node, Vec::new(), Gossip::new(config), random);
    let socket = UdpSocket::bind(own).map_err(cannot("open a UDP socket"))?;
    let mut outlets = Network { socket: &socket, all };

    let (typed, rumors) = mpsc::channel();
    thread::spawn(move || {
        io::stdin().lines().map_while(io::Result::ok).try_for_each(|line| typed.send(line))
    });
    outln!("ready");

    let started = std::time::Instant::now();
    let mut buffer = vec![0; 1 << 16];
    let mut inputs = vec![Input::Start];
    loop {
        let now = Instant::START + started.elapsed();
        let cold = host.engine().view().cold;
        inputs.drain(..).for_each(|input| host.step(now, input));
        host.fire(now, &mut outlets);
        host.flush(now, &mut outlets);
        if let removed @ 1.. = host.engine().view().cold.saturating_sub(cold) {
            outln!("removed {removed}");
        }

        // A timeout of zero is an error. A typed rumor can wait until the round ends.
        let wait = host.deadline().map_or(ROUND, |deadline| deadline - now);
        socket.set_read_timeout(Some(wait.max(ROUND / 30))).map_err(cannot("set a timeout"))?;
        if let Ok((size, source)) = socket.recv_from(&mut buffer)
            && let Some(from) = id_of(source)
            && let Ok(message) = synod_codec::decode(&buffer[..size])
        {
            inputs.push(Input::Message { from, message });
        }
        let requests = rumors.try_iter().map(|text| Request::Start(text.into()));
        inputs.extend(requests.map(|request| Input::Request { token: Token(0), request }));
    }
}

/// Performs the engine's effects. A node's id is its index in `all`.
struct Network<'a> {
    socket: &'a UdpSocket,
    all: &'a [SocketAddr],
}

impl Outlets<Gossip> for Network<'_> {
    fn send(&mut self, to: NodeId, message: Message) {
        let bytes = synod_codec::to_vec(&message);
        // The protocol tolerates a lost datagram.
        let is_sent = self.socket.send_to(&bytes, self.all[to.0 as usize]).is_ok();
        if is_sent && let Message::Call { rumors, .. } = message {
            outln!("sent {}", rumors.len());
        }
    }

    fn emit(&mut self, event: Event) {
        match event {
            Event::Started { rumor, .. } | Event::Heard(rumor) => {
                outln!("has {}", rumor.content.escape_ascii());
            }
            Event::Refused { .. } | Event::Forgot(_) => outln!("{event}"),
        }
    }
}
