//! The work queue in `synod torture all`. Each owner of keys has a queue, and each value is a task.

use std::time::Duration;

use synod_kit::torture::tenant::{self, Endpoint, Failed, Key, Reply, Resource, Tenant};
use synod_net::http::{Client, Request, Timeouts};

const INSUFFICIENT_STORAGE: u16 = 507;
const MAX_RESPONSE_BYTES: usize = 1 << 20;

pub(super) static TENANT: Tenant = Tenant {
    // Tasks cannot be overwritten, and listings come in small pages.
    greeds: &[Resource::Memory, Resource::Connections, Resource::Link],
    stores_in: Resource::Memory,
    value_bytes: 256 << 10,
    connect: |endpoint| Box::pin(connect(endpoint)),
};

struct Queues {
    http: Client,
    address: String,
}

async fn connect(endpoint: &Endpoint) -> Result<Box<dyn tenant::Client>, Failed> {
    let timeouts =
        Timeouts::new(endpoint.timeout, endpoint.timeout).keep_idle(Duration::from_hours(1));
    let http = Client::new(Default::default(), timeouts);
    let mut queues = Queues { http, address: endpoint.http().into() };
    queues.post("absent", "status", "{}".into()).await?;
    Ok(Box::new(queues))
}

impl Queues {
    async fn post(&mut self, queue: &str, verb: &str, body: String) -> Result<(), Failed> {
        let request = Request::post_json(format!("/queue/named/{queue}/{verb}"), body);
        loop {
            let response = self.http.send(&self.address, &request).await?;
            let status = response.status();
            match response.success().await {
                Ok(response) => return Ok(response.bytes(MAX_RESPONSE_BYTES).await.map(drop)?),
                Err(error) if status == INSUFFICIENT_STORAGE => {
                    return Err(Failed::Full(error.reason));
                }
                Err(error) => self.address = error.redirect.ok_or(error.reason)?,
            }
        }
    }
}

impl tenant::Client for Queues {
    fn put<'a>(&'a mut self, key: Key, value: &'a str) -> Reply<'a> {
        Box::pin(async move {
            self.post(key.owner, "push", serde_json::json!({ "work": value }).to_string()).await
        })
    }

    fn delete(&mut self, key: Key) -> Reply<'_> {
        Box::pin(async move { self.post(key.owner, "purge", "{}".into()).await })
    }
}
