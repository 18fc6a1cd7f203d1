//! The S3 API of the file system. Each directory below a root is a bucket.
//!
//! `s3s` parses requests and checks their signatures. The master decides on keys, conditions and
//! listings, each in one command or query. This crate checks permissions, computes digests and moves
//! the bytes. It keeps no state, so every node can serve every request. It reaches the master and
//! the chunk servers as a client of the file system, starting at its own node's HTTP port.
//!
//! | module | job |
//! |---|---|
//! | `service`, `settings` | the declaration, and the table `[s3]` |
//! | `host`, `http`, `meter` | threads and connections; one request; the memory of its body |
//! | `repair`, `signature`, `exchange` | requests that `s3s` would refuse; responses that it leaves incomplete |
//! | `probes` | MinIO's health checks |
//! | `screen`, `access` | what is refused by name; keys and permissions |
//! | `forms` | uploads from a browser's form |
//! | `api` | the table of operations |
//! | `buckets`, `listing` | buckets and their settings; pages of keys |
//! | `read`, `write`, `uploads` | objects; multipart uploads |
//! | `receive`, `checksums` | the contents of a new object, and their digests |
//! | `metadata`, `tags`, `acl`, `policy`, `cors`, `lifecycle` | the attributes of objects and buckets |
//! | `error` | the file system's errors in S3's terms |
//!
//! A put passes `host`, `http`, `write` and `receive`, and a get passes `host`, `http` and `read`.
//! Each of these files names the next step. Paths such as `client/src/write.rs` are relative to
//! `services/fs`.

mod access;
mod acl;
mod api;
mod buckets;
mod checksums;
mod claims;
mod cors;
mod error;
mod exchange;
mod forms;
mod host;
mod http;
mod lifecycle;
mod listing;
mod metadata;
mod meter;
mod policy;
mod probes;
mod read;
mod receive;
mod repair;
mod screen;
mod service;
mod settings;
mod signature;
mod tags;
mod uploads;
mod write;

pub use service::DECLARATION;
