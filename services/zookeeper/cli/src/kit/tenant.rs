//! ZooKeeper's protocol in `synod torture all`.

use futures_util::future::try_join_all;
use synod_kit::torture::tenant::{self, Endpoint, Failed, Key, Reply, Resource, Tenant};
use synod_zookeeper_client::{Client, Error, Options, Request};

pub(super) static TENANT: Tenant = Tenant {
    greeds: Resource::ALL,
    stores_in: Resource::Memory,
    value_bytes: 256 << 10,
    connect: |endpoint| Box::pin(connect(endpoint)),
};

struct Session(Client);

async fn connect(endpoint: &Endpoint) -> Result<Box<dyn tenant::Client>, Failed> {
    let options = Options {
        session_timeout: endpoint.timeout,
        // The client repeats a refused handshake silently until this timeout.
        connect_timeout: endpoint.timeout / 4,
        ..Options::default()
    };
    let client = Client::new(vec![endpoint.port_of("zookeeper")?], options);
    client.send(&Request::Ping).await?;
    Ok(Box::new(Session(client)))
}

impl tenant::Client for Session {
    fn put<'a>(&'a mut self, key: Key, value: &'a str) -> Reply<'a> {
        Box::pin(async move {
            let path = &format!("/{key}");
            let data = value.as_bytes();
            // A refused write would send the value through the log a second time.
            let write = match self.0.call(&Request::Exists { path, watch: false }).await {
                Err(Error::NoNode) => Request::create(path, data, 0),
                found => found.map(|_| Request::SetData { path, data: Some(data), version: -1 })?,
            };
            match self.0.call(&write).await {
                Err(error @ (Error::QuotaExceeded | Error::NotReadOnly)) => {
                    Err(Failed::Full(error.to_string()))
                }
                result => Ok(result.map(drop)?),
            }
        })
    }

    fn delete(&mut self, key: Key) -> Reply<'_> {
        Box::pin(async move {
            match self.0.call(&Request::Delete { path: &format!("/{key}"), version: -1 }).await {
                Ok(_) | Err(Error::NoNode) => Ok(()),
                Err(error) => Err(error.into()),
            }
        })
    }

    fn read<'a>(&'a mut self, keys: &'a [Key]) -> Reply<'a> {
        Box::pin(async move {
            let client = &self.0;
            let reads = keys.iter().map(|key| async move {
                let path = &format!("/{key}");
                client.call(&Request::GetData { path, watch: false }).await.map(drop)
            });
            Ok(try_join_all(reads).await.map(drop)?)
        })
    }

    fn renew(&mut self) -> Reply<'_> {
        Box::pin(async move {
            // Unlike a ping, a sync shows that the node is not behind on expiries.
            match self.0.call(&Request::Sync { path: "/" }).await {
                Err(Error::SessionExpired) => Err(Failed::Expired),
                result => Ok(result.map(drop)?),
            }
        })
    }
}
