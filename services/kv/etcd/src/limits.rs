//! Bounds on requests and connections. Their total memory is bounded by [`synod_http::Buffers`].

/// Default maximum size of a write, as etcd's `--max-request-bytes`.
pub(crate) const MAX_REQUEST_BYTES: usize = 3 << 19;

/// Size by which any request message may exceed the maximum size of a write, as in etcd.
pub(crate) const MESSAGE_ALLOWANCE_BYTES: usize = 512 << 10;

/// Maximum size of a login or a health check, which are decoded for an unidentified caller.
pub(crate) const MAX_LOGIN_BYTES: usize = 16 << 10;

/// Memory of an open call: its tasks, queues and HTTP/2 stream.
pub(crate) const CALL_BYTES: usize = 8 << 10;

/// Maximum number of concurrent calls on a connection. Clients queue further calls.
pub(crate) const MAX_STREAMS: u32 = 16_384;

/// The HTTP/2 flow-control window of a stream.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1 << 20;

/// The HTTP/2 flow-control window of a connection.
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;

/// Maximum size of a response message, as in etcd.
pub(crate) const MAX_RESPONSE_BYTES: usize = i32::MAX as usize;

/// Size at which encoded responses are passed to the transport.
pub(crate) const CHUNK_BYTES: usize = 32 << 10;

/// Memory of a watch besides its keys.
pub(crate) const WATCH_BYTES: usize = 512;

/// Maximum number of keys that a transaction with a write may compare or read in ranges.
pub(crate) const MAX_KEYS_READ_BY_WRITE: usize = 100_000;
