//! gRPC on HTTP/2, as specified in `doc/PROTOCOL-HTTP2.md` of the gRPC project.

pub(crate) mod coalescing;
pub(crate) mod framing;
pub(crate) mod headers;
pub(crate) mod serve;
