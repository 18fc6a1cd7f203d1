//! Servers without TLS or a login, on machines that have several addresses.

use super::machines::{Machines, OUTSIDE};
use crate::cluster::run;

const LINES: &str = "clientPort=2181\nserver.1=10.9.0.11:2888:3888\nserver.2=10.9.0.12:2888:3888\nserver.3=10.9.0.13:2888:3888\n";

#[tokio::test]
async fn servers_may_call_from_other_addresses_than_their_listed_ones() {
    let Some(mut machines) = Machines::new().await else { return };
    for server in 1..=3 {
        // Linux makes calls from the first address of a network.
        let words = format!("address add 10.9.0.1{server}/24 dev eth0");
        assert_eq!(run(machines.command(server, "ip").args(words.split(' '))).code, Some(0));
        machines.serve(server, LINES, "");
    }
    for server in 1..=3 {
        machines.logs(&[server], "mode=Serving").await;
    }
    machines.is_operable(3).await;

    let export = "zookeeper export stolen --cluster 10.9.0.11:3888";
    let ran = machines.synod(OUTSIDE, export);
    assert!(ran.err.contains("10.9.0.9 is no listed server"), "{ran:?}");
}
