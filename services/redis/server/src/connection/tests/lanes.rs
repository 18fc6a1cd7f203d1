//! Single commands of several clients at the plain port. The test plays the primary of key `c`.

use std::io::Read;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Barrier};

use synod_engine::NodeId;

use super::{Client, Rig, assert_contains};
use crate::limits::Limits;
use crate::plain::REFUSED;

struct Forwarder {
    rig: Rig,
    plain: SocketAddr,
    /// The peer port of the other host.
    primary: TcpListener,
}

impl Forwarder {
    fn start(limits: Limits) -> Self {
        let [plain, primary] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let address = plain.local_addr().unwrap();
        let rig = Rig::with_ports(limits, 100, 1, vec![plain]);
        rig.picture.send_modify(|picture| {
            let map = Arc::make_mut(&mut Arc::make_mut(picture).map);
            map.hosts.get_mut(&NodeId(2)).unwrap().peer = primary.local_addr().unwrap().to_string();
        });
        Self { rig, plain: address, primary }
    }

    /// Sends each command from a client of its own, while the data thread is held up.
    fn send_together<const N: usize>(&self, commands: [&str; N]) -> [Client; N] {
        let mut clients = commands.map(|_| Client::new(TcpStream::connect(self.plain).unwrap()));
        clients.iter_mut().for_each(|client| assert_eq!(client.ask("PING"), "PONG"));

        let barrier = Arc::new(Barrier::new(2));
        let held = barrier.clone();
        self.rig.host.spawn(async move {
            held.wait();
            held.wait();
        });
        barrier.wait();
        for (client, command) in clients.iter_mut().zip(commands) {
            client.send(format!("{command}\r\n"));
        }
        barrier.wait();
        clients
    }

    fn accept_link(&self) -> Client {
        let mut link = Client::new(self.primary.accept().unwrap().0);
        link.0.read_exact(&mut [0; 24]).unwrap();
        receive_batch(&mut link, 0);
        link
    }
}

/// Confirms the start of a batch, and returns its commands.
fn receive_batch(link: &mut Client, count: usize) -> Vec<String> {
    assert_eq!(link.receive(), "[CLIENT FORWARD]");
    link.send("+OK\r\n");
    (0..count).map(|_| link.receive()).collect()
}

#[test]
fn clients_share_a_batch_and_each_gets_its_own_reply() {
    let forwarder = Forwarder::start(Limits::default());
    let mut clients = forwarder.send_together(["GET {c}1", "GET {c}2", "SET {c}3 x", "GET a"]);
    let mut link = forwarder.accept_link();
    let batch = receive_batch(&mut link, 3);
    assert_eq!(batch[0], "[SET {c}3 x]");

    for command in batch {
        link.send(format!("+{command}\r\n"));
    }
    let replies = clients.each_mut().map(Client::receive);
    assert_eq!(replies, ["[GET {c}1]", "[GET {c}2]", "[SET {c}3 x]", "nil"]);
}

#[test]
fn a_command_behind_a_refused_one_is_sent_again_alone() {
    let forwarder = Forwarder::start(Limits::default());
    let [mut writer, mut reader] = forwarder.send_together(["INCR c", "GET c"]);
    let mut first = forwarder.accept_link();
    assert_eq!(receive_batch(&mut first, 2), ["[INCR c]", "[GET c]"]);
    first.send([REFUSED, REFUSED].concat());

    for mut link in [first, forwarder.accept_link()] {
        let command = receive_batch(&mut link, 1).remove(0);
        link.send(format!("+{command}\r\n"));
    }
    assert_eq!([writer.receive(), reader.receive()], ["[INCR c]", "[GET c]"]);
}

#[test]
fn after_a_broken_link_only_harmless_commands_are_sent_again() {
    let forwarder = Forwarder::start(Limits::default());
    let [mut writer, mut reader] = forwarder.send_together(["INCR c", "GET c"]);
    receive_batch(&mut forwarder.accept_link(), 2);
    assert_contains(&writer.receive(), "UNKNOWN");

    let mut link = forwarder.accept_link();
    assert_eq!(receive_batch(&mut link, 1), ["[GET c]"]);
    link.send(":7\r\n");
    assert_eq!(reader.receive(), "7");
}

#[test]
fn a_reply_that_exceeds_the_buffers_costs_no_other_client_its_write() {
    let forwarder = Forwarder::start(Limits { budget_bytes: 0, ..Limits::default() });
    let [mut reader, mut writer] = forwarder.send_together(["GET c", "INCR {c}1"]);
    let large = format!("$200000\r\n{}\r\n", "x".repeat(200_000));
    let mut link = forwarder.accept_link();
    assert_eq!(receive_batch(&mut link, 2), ["[INCR {c}1]", "[GET c]"]);
    link.send(format!(":1\r\n{large}"));
    assert_eq!(writer.receive(), "1");

    // The read is repeated alone, and then with the turn to exceed the share.
    let _links = [(); 2].map(|()| {
        let mut link = forwarder.accept_link();
        assert_eq!(receive_batch(&mut link, 1), ["[GET c]"]);
        link.send(&large);
        link
    });
    assert_contains(&reader.receive(), "exceed the node's buffers");
}
