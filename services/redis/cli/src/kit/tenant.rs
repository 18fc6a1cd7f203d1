//! The durable mode in `synod torture all`.

use synod_kit::torture::tenant::{self, Endpoint, Failed, Key, Reply, Resource, Tenant};
use synod_redis_client::{Connection, reply};
use synod_tls::Connector;

pub(super) static TENANT: Tenant = Tenant {
    greeds: Resource::ALL,
    stores_in: Resource::Memory,
    value_bytes: 256 << 10,
    connect: |endpoint| Box::pin(connect(endpoint)),
};

struct Redis(Connection);

async fn connect(endpoint: &Endpoint) -> Result<Box<dyn tenant::Client>, Failed> {
    let mut redis =
        Redis(Connection::open(&Connector::default(), &endpoint.port_of("redis")?).await?);
    redis.call(&["PING"]).await?;
    Ok(Box::new(redis))
}

impl Redis {
    async fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<(), Failed> {
        let words = Vec::from_iter(words.iter().map(AsRef::as_ref));
        let reply = self.0.call(&words).await?;
        let Some(error) = reply::error(&reply).map(String::from_utf8_lossy) else { return Ok(()) };

        // The first word is the error's code.
        match error.split(' ').next() {
            Some("OOM" | "MISCONF") => Err(Failed::Full(error.into())),
            _ => Err(error.into()),
        }
    }
}

impl tenant::Client for Redis {
    fn put<'a>(&'a mut self, key: Key, value: &'a str) -> Reply<'a> {
        Box::pin(async move { self.call(&["SET", &key.to_string(), value]).await })
    }

    fn delete(&mut self, key: Key) -> Reply<'_> {
        Box::pin(async move { self.call(&["DEL", &key.to_string()]).await })
    }

    fn read<'a>(&'a mut self, keys: &'a [Key]) -> Reply<'a> {
        Box::pin(async move {
            let mut words = vec!["MGET".to_owned()];
            words.extend(keys.iter().map(Key::to_string));
            self.call(&words).await
        })
    }
}
