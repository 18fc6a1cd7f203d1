//! Binary formats of Redis that clients of the cache can see. The crate does no I/O.
//!
//! | module | contents |
//! |---|---|
//! | [`dump`] | the payloads of `DUMP` and `RESTORE` |
//! | [`hyperloglog`] | the strings of `PFADD`, `PFCOUNT` and `PFMERGE` |

pub mod dump;
pub mod hyperloglog;
