//! The etcd API in `synod torture all`.

use synod_kit::torture::tenant::{self, Endpoint, Failed, Key, Reply, Resource, Tenant};
use synod_kv_etcd::Status;
use synod_kv_etcd::client::Client;
use synod_kv_etcd::messages::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest,
};

pub(super) static TENANT: Tenant = Tenant {
    greeds: Resource::ALL,
    stores_in: Resource::Memory,
    value_bytes: 256 << 10,
    connect: |endpoint| Box::pin(connect(endpoint)),
};

struct Etcd {
    client: Client,
    address: String,
    ttl_s: i64,
    lease: Option<i64>,
}

async fn connect(endpoint: &Endpoint) -> Result<Box<dyn tenant::Client>, Failed> {
    let address = endpoint.node.me().client.clone();
    let client = Client::connect(&address).await?;
    client
        .call(&RangeRequest { key: "absent".into(), serializable: true, ..Default::default() })
        .await?;
    Ok(Box::new(Etcd { client, address, ttl_s: endpoint.timeout.as_secs() as i64, lease: None }))
}

impl tenant::Client for Etcd {
    fn put<'a>(&'a mut self, key: Key, value: &'a str) -> Reply<'a> {
        Box::pin(async move {
            let put = PutRequest {
                key: key.to_string().into(),
                value: value.to_owned().into(),
                ..Default::default()
            };
            match self.client.call(&put).await {
                Err(status) if status == Status::NO_SPACE => Err(Failed::Full(status.to_string())),
                result => Ok(result.map(drop)?),
            }
        })
    }

    fn delete(&mut self, key: Key) -> Reply<'_> {
        Box::pin(async move {
            let delete = DeleteRangeRequest { key: key.to_string().into(), ..Default::default() };
            Ok(self.client.call(&delete).await.map(drop)?)
        })
    }

    fn read<'a>(&'a mut self, keys: &'a [Key]) -> Reply<'a> {
        Box::pin(async move {
            let key = keys[0].to_string().into();
            let range_end = format!("{}\0", keys[keys.len() - 1]).into();
            self.client.call(&RangeRequest { key, range_end, ..Default::default() }).await?;
            Ok(())
        })
    }

    fn renew(&mut self) -> Reply<'_> {
        Box::pin(async move {
            let ttl_s = match self.lease {
                Some(id) => {
                    self.client.call(&LeaseKeepAliveRequest { id }).await.map(|kept| kept.ttl)
                }
                None => {
                    let granted =
                        self.client.call(&LeaseGrantRequest { ttl: self.ttl_s, id: 0 }).await;
                    self.lease = granted.as_ref().ok().map(|granted| granted.id);
                    granted.map(|granted| granted.ttl)
                }
            };
            match ttl_s {
                Ok(1..) => Ok(()),
                Ok(_) => Err(Failed::Expired),
                Err(status) => {
                    self.client = Client::connect(&self.address).await?;
                    Err(status.into())
                }
            }
        })
    }
}
