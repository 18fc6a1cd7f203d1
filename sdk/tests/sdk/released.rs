//! Clients of the releases up to 0.1.4, whose messages have no names. `benches/sdk/run` runs those
//! releases themselves, with their nodes and directories.

use serde::Serialize;
use serde::de::DeserializeOwned;
use synod_codec::{decode, encode, frame};
use synod_net::Framed;
use synod_sdk::Bytes;
use tokio::net::TcpStream;

use crate::group::Group;
use crate::upgrade::{FIRST, SECOND, first, second, write_once_accepted};

/// Each variant of the protocol is written as its position.
struct Released(Framed<TcpStream>);

impl Released {
    async fn connect(address: &str) -> Self {
        let mut client = Self(Framed::new(TcpStream::connect(address).await.unwrap()));
        let hello = (*b"Rep1", synod_codec::hash(b"replicate ledger").to_le_bytes());
        let (0, ..) = client.call::<(u8, u64, synod_consensus::Contact)>(&hello).await else {
            panic!()
        };
        client
    }

    async fn call<T: DeserializeOwned>(&mut self, request: &impl Serialize) -> T {
        let mut bytes = Vec::new();
        frame::write(1, 0, &mut bytes, |out| encode(request, out));
        self.0.send(&bytes).await.unwrap();
        decode(&self.0.receive(|buffer| frame::read(buffer, 1 << 20)).await.unwrap().payload)
            .unwrap()
    }

    async fn pay(&mut self, id: u64) -> first::Payment {
        let ([0, 0, 0], session) = self.call::<([u8; 3], u64)>(&[0u8, 0]).await else { panic!() };
        let mut command = Vec::new();
        encode(&first::pay(id), &mut command);
        let reply: ([u8; 3], u64, Option<Bytes>) =
            self.call(&([0u8, 1], session, 1u64, command)).await;
        assert_eq!(reply.0, [0, 0, 1]);
        decode(&reply.2.unwrap()).unwrap()
    }

    async fn read(&mut self) -> first::Bank {
        let ([0, 1], Some(answer)) =
            self.call::<([u8; 2], Option<Bytes>)>(&(1u8, Bytes::new())).await
        else {
            panic!()
        };
        decode(&answer).unwrap()
    }
}

#[tokio::test]
async fn a_released_client_keeps_working_when_the_types_change() {
    let mut group = Group::of(FIRST, 1, |_, _| ());
    for (program, id) in [(FIRST, 1), (SECOND, 2)] {
        group.program = program;
        group.restart(1);
        group.client::<second::Bank>().read(()).await.unwrap();
        let mut released = Released::connect(&group.peers[&1]).await;
        assert_eq!(released.pay(id).await, first::Payment { id, euros: 100 });
    }
    write_once_accepted(&group.client::<second::Bank>(), || second::pay(3, Some("tip"))).await;

    // The directory of this node has never seen the first types.
    let address = group.newcomer(2);
    group.client::<second::Bank>().add_member(&address).await.unwrap();
    group.at::<second::Bank>(2).read(()).await.unwrap();
    let bank = Released::connect(&address).await.read().await;
    assert_eq!((bank.balance, &bank.payments[1]), (300, &first::Payment { id: 2, euros: 100 }));
}
