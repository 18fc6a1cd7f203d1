//! The limits of a node's client port, and the behaviour when each is exceeded.

/// Bounds on what clients may do to a node.
#[derive(Clone, Copy, Debug)]
pub struct ClientLimits {
    /// Maximum client connections. A further one evicts the longest-idle connection, or is refused
    /// and closed.
    pub max_connections: u32,
    /// Maximum unanswered requests per connection. Beyond this, the server stops reading from it.
    pub max_in_flight: u32,
    /// Bytes of unread replies at which the server stops reading from a client and postpones its
    /// queries.
    pub max_unread_bytes: usize,
    /// Bytes of unread replies at which a client is disconnected. Far above `max_unread_bytes`,
    /// because replies to accepted writes still arrive. Also above the store's cache per session,
    /// so a client never reaches it.
    pub max_output_bytes: usize,
    /// Maximum bytes of watches per connection, each counted as its keys plus 128. A further watch
    /// ends immediately.
    pub max_watch_bytes: usize,
    /// Maximum range watches per connection. A further one ends immediately.
    pub max_range_watches: usize,
    /// Interval between progress notifications to a client with watches, in milliseconds.
    pub watch_progress_ms: u64,
    /// Number of revisions after which a progress notification is due regardless of the interval.
    pub watch_progress_revisions: u64,
    /// Timeout for a client's hello, in milliseconds.
    pub hello_timeout_ms: u64,
    /// Time after which a client that reads none of its pending replies is disconnected, in
    /// milliseconds.
    pub stall_timeout_ms: u64,
    /// Maximum HTTP connections. A further one evicts the longest-idle connection.
    pub max_http_connections: usize,
    /// Time that an HTTP client has to send each request before its connection is closed, in
    /// milliseconds.
    pub http_timeout_ms: u64,
    /// Time allowed for in-flight requests when the server stops, in milliseconds.
    pub drain_ms: u64,
}

impl Default for ClientLimits {
    fn default() -> Self {
        Self {
            max_connections: 1_024,
            max_in_flight: 8_192,
            max_unread_bytes: 1 << 20,
            max_output_bytes: 16 << 20,
            max_watch_bytes: 1 << 20,
            max_range_watches: 256,
            watch_progress_ms: 1_000,
            watch_progress_revisions: 16_384,
            hello_timeout_ms: 2_000,
            stall_timeout_ms: 10_000,
            max_http_connections: 1_024,
            http_timeout_ms: 30_000,
            drain_ms: 500,
        }
    }
}
