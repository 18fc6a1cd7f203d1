//! Tests of the buffers, without sockets.

use std::pin::pin;

use futures_util::FutureExt;

use super::*;

const MIB: usize = 1 << 20;

/// Connections to a node with 100 MiB, each with its service and the last byte of its address.
fn connect<const N: usize>(clients: [(&str, u8); N]) -> [Buffers; N] {
    let pool = BufferPool::with_limit(Budget::default(), 100 * MIB);
    clients.map(|(service, host)| pool.open(service, Connection::new([192, 0, 2, host].into())))
}

#[test]
fn the_last_resort_is_the_largest_connection_of_the_greediest_service_and_address() {
    let clients = connect([("kv", 1), ("kv", 1), ("kv", 1), ("kv", 2), ("redis", 1)]);
    assert!(clients[0].try_charge(76 * MIB).is_none());

    let sizes = clients.iter().zip([20, 25, 25, 40, 30]);
    let mut charges = Vec::from_iter(sizes.map(|(client, size)| client.charge(size * MIB)));
    assert!(!clients.iter().any(Buffers::is_evicted));
    charges[3].set(60 * MIB);
    assert_eq!(clients.each_ref().map(Buffers::is_evicted), [false, true, false, false, false]);

    drop(charges);
    assert_eq!(clients[0].account().budget().used(Resource::Buffers), 0);
}

#[tokio::test]
async fn an_oversized_response_passes_alone_and_delays_only_large_ones_of_its_service() {
    let [first, second, bystander] = connect([("redis", 1), ("redis", 1), ("kv", 1)]);
    let _request = first.reserve_input(90 * MIB).await;
    let oversized = first.reserve(300 * MIB).await;
    let mut waiting = pin!(second.reserve(MIB));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert!(second.try_reserve(SMALL_BYTES).is_some());
    assert!([MIB; 3].map(|bytes| bystander.try_reserve(bytes)).iter().all(Option::is_some));

    drop(oversized);
    assert!(first.try_reserve(MIB).is_none(), "another waits longer");
    drop(waiting.await);
    assert!(!first.is_evicted());
}

#[tokio::test]
async fn waiting_evicts_only_stalled_connections_of_the_same_service() {
    let clients = connect([("kv", 1), ("kv", 1), ("kv", 1), ("kv", 1), ("redis", 1)]);
    let [stalled, reading, watching, waiting, bystander] = &clients;
    let _held = [stalled, reading, bystander].map(|client| client.try_reserve(9 * MIB).unwrap());
    let _watches = watching.charge(MIB);
    let read = async {
        while !stalled.is_evicted() {
            reading.progress();
            tokio::time::sleep(TICK).await;
        }
    };
    tokio::select! {
        _ = waiting.reserve(90 * MIB) => panic!("there is no room"),
        () = read => {}
    }
    assert_eq!(clients.each_ref().map(Buffers::is_evicted), [true, false, false, false, false]);
}
