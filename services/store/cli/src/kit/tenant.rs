//! The tunable store in `synod torture all`.

use futures_util::future::try_join_all;
use synod_kit::torture::tenant::{self, Endpoint, Failed, Key, Reply, Resource, Tenant};
use synod_store_client::{Client, Error};

pub(super) static TENANT: Tenant = Tenant {
    greeds: &[Resource::Disk, Resource::Responses, Resource::Connections, Resource::Link],
    stores_in: Resource::Disk,
    value_bytes: 256 << 10,
    connect: |endpoint| Box::pin(connect(endpoint)),
};

struct Store(Client);

async fn connect(endpoint: &Endpoint) -> Result<Box<dyn tenant::Client>, Failed> {
    // The client repeats a refused call, and must report the reason before the caller gives up.
    let client = Client::new([endpoint.http()]).within(endpoint.timeout / 2);
    client.status().await?;
    Ok(Box::new(Store(client)))
}

impl tenant::Client for Store {
    fn put<'a>(&'a mut self, key: Key, value: &'a str) -> Reply<'a> {
        Box::pin(async move {
            match self.0.put(key.to_string(), value.to_owned()).await {
                Err(ref error @ (Error::Unavailable(ref why) | Error::Unknown(ref why)))
                    if error.is_disk_low() =>
                {
                    Err(Failed::Full(why.clone()))
                }
                result => Ok(result.map(drop)?),
            }
        })
    }

    fn delete(&mut self, key: Key) -> Reply<'_> {
        Box::pin(async move { Ok(self.0.delete(key.to_string()).await.map(drop)?) })
    }

    fn verify<'a>(&'a mut self, key: Key, value: &'a str) -> Reply<'a> {
        Box::pin(async move {
            // A put that was repeated may have left an equal sibling.
            let values = self.0.get(key.to_string()).await?.values;
            let is_intact = !values.is_empty() && values.iter().all(|found| found == value);
            if is_intact { Ok(()) } else { Err(Failed::Lost) }
        })
    }

    fn read<'a>(&'a mut self, keys: &'a [Key]) -> Reply<'a> {
        Box::pin(async move {
            // The client sends concurrent calls in one request.
            let reads =
                keys.iter().map(|key| async { self.0.get(key.to_string()).await.map(drop) });
            Ok(try_join_all(reads).await.map(drop)?)
        })
    }
}
