//! Every command with extreme arguments, through the cluster port and the plain port.

use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use synod_extremes::Grammar;

use super::{Client, Limits, Rig, request};

/// A connection that is silent for this long is taken for blocked, and is closed.
const SILENCE: Duration = Duration::from_millis(10);

#[test]
fn no_command_panics_in_a_session() {
    let grammar = Grammar::new(include_str!("../../../../durable/src/tests/commands.txt"));
    synod_extremes::run(20, &["a"], |extremes| {
        let plain = TcpListener::bind("127.0.0.1:0").unwrap();
        let plain_address = plain.local_addr().unwrap();
        let rig = Rig::with_ports(Limits::default(), 1_000, 2, vec![plain]);
        for _ in 0..100 {
            let address = extremes.pick(&[rig.address, plain_address]);
            let mut client = Client::new(TcpStream::connect(address).unwrap());
            for _ in 0..10 {
                let words = grammar.expand(extremes.pick(grammar.templates()), extremes);
                // The slot of `{k}` is on the other host of the rig.
                let words = Vec::from_iter(words.iter().map(|word| word.replace("{k}", "{a}")));
                extremes.sending(&words);
                client.send(request(&Vec::from_iter(words.iter().map(String::as_str))));
            }
            client.send(request(&["quit"]));
            client.0.get_ref().set_read_timeout(Some(SILENCE)).unwrap();
            client.0.read_to_end(&mut Vec::new()).ok();
        }
        assert_eq!(rig.connect().ask("PING"), "PONG");
    });
}
