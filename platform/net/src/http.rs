//! HTTP/1.1 on hyper: a client for the nodes of a cluster, and a server.
//!
//! A request to any node of a cluster:
//!
//! ```text
//! let client = Client::new(Connector::current(), Timeouts::new(connect, response));
//! let (client, request) = (&client, &Request::post_json("/queue/put", body));
//! let body = failover
//!     .run(Retry::within(timeout, pause), |address| async move {
//!         client.send(&address, request).await?.success().await?.bytes(MAX_BYTES).await
//!     })
//!     .await?;
//! ```

mod client;
mod connect;
mod error_body;
pub mod founding;
pub mod link;
mod request;
mod response;
mod server;
mod web_file;

pub use client::{Client, Timeouts};
pub use connect::upgraded;
pub use error_body::ErrorBody;
pub use hyper::{StatusCode, header};
pub use request::Request;
pub use response::{LOST_LEADER, Response, UNCHANGED};
pub use server::{BackgroundServer, Page, RequestHead, connection_builder, serve, serve_admitting};
pub use web_file::web_file_headers;
