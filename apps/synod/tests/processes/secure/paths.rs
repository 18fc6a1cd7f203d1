//! A grant on a path of ZooKeeper covers that node and those below it.

use synod_zookeeper_client::{
    Client as ZooKeeper, Create, Error, Options as ZooKeeperOptions, Request,
};

use super::*;
use crate::cluster::three_ports;

#[tokio::test]
#[ignore = "ci: starts real processes"]
async fn a_grant_on_a_zookeeper_path_lets_no_sibling_be_created() {
    let address = format!("127.0.0.1:{}", three_ports());
    let settings = format!("services = ['kv', 'zookeeper']\nzookeeper.address = '{address}'");
    let secure = Secure::start_with(1, &settings).await;
    secure.done("roles grant shop read,write zookeeper /shop");
    secure.done("users add ann --role shop");
    let options = ZooKeeperOptions { connector: secure.user("ann"), ..Default::default() };
    let ann = ZooKeeper::new(vec![address], options);
    crate::zookeeper::create(&ann, "/shop", b"", Create::PERSISTENT).await;

    for (path, mode, refusal) in [
        ("/shop/", Create::PERSISTENT_SEQUENTIAL, None),
        ("/shop/lock-", Create::EPHEMERAL_SEQUENTIAL, None),
        ("/shopping", Create::PERSISTENT, Some(Error::NoAuth)),
        ("/shop", Create::PERSISTENT_SEQUENTIAL, Some(Error::NoAuth)),
        ("/shop", Create::EPHEMERAL_SEQUENTIAL, Some(Error::NoAuth)),
    ] {
        let answer = ann.call(&Request::create(path, b"", mode)).await;
        assert_eq!(answer.err(), refusal, "{path} in mode {mode}");
    }
}
