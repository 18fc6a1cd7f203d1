//! Tests of senders and receivers in one process, over sockets on loopback.

mod keys;
mod one_way;
mod streams;

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use super::{Network, Receiving, Sending, Summary};

/// A timeout far above the normal duration of any step.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A free address on a random loopback IP, where no other test takes it.
fn free_address() -> SocketAddr {
    let [a, b, ..] = synod_io::random::u64().to_le_bytes();
    let ip = if cfg!(target_os = "linux") { [127, a, b, 2] } else { [127, 0, 0, 1] };
    UdpSocket::bind(SocketAddr::from((ip, 0))).unwrap().local_addr().unwrap()
}

/// A group on loopback that no other test uses.
fn network() -> Network {
    let [a, b, ..] = synod_io::random::u64().to_le_bytes();
    Network { group: ([239, 255, a, b], free_address().port()).into(), ..Network::default() }
}

fn sending(place: Network, receivers: usize) -> Sending {
    Sending {
        files: Vec::new(),
        place,
        to: Vec::new(),
        receivers,
        wait: TIMEOUT,
        receiver_timeout: TIMEOUT,
    }
}

fn receiving(place: Network, name: &str, dir: &Path) -> Receiving {
    Receiving {
        dir: dir.into(),
        place,
        listen: None,
        name: name.into(),
        is_once: true,
        is_synced: false,
        drop_per_million: 0,
    }
}

/// The stop signal of a sender or receiver that must end by itself.
async fn in_time() {
    tokio::time::sleep(TIMEOUT).await;
    panic!("timed out");
}

async fn until(is_so: impl Fn() -> bool) {
    let poll = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.expect("timed out");
}

fn outcome<'a>(summary: &'a Summary, name: &str) -> Result<(), &'a str> {
    let served = summary.receivers.iter().find(|served| served.name == name).unwrap();
    served.outcome.as_ref().copied().map_err(String::as_str)
}
