//! Communication between the parts of synod's cluster manager.
//!
//! | module | contents |
//! |---|---|
//! | [`http`] | requests, and finding the master among the nodes |
//! | [`link`] | the connection between an agent and the master |
//! | [`recordio`] | the event streams of Mesos |
//! | [`read`], [`mod@write`] | conversion between Mesos v1 JSON and the types of [`synod_tasks_core`] |
//! | [`command`] | the programs and health checks in that JSON |
//! | [`files`] | the files of a program, and the routes of submitted files |
//! | [`app_task`] | the secrets, the identity and the volume of an app's task |
//! | [`exec`] | the protocol of `synod tasks exec` |
//! | [`hosts`] | connections to tasks |
//! | [`confirm`] | asking an agent which app has a port |
//! | [`unsupported`] | the parts of that JSON that are refused |

pub mod app_task;
pub mod command;
pub mod confirm;
pub mod exec;
pub mod files;
pub mod hosts;
pub mod http;
pub mod link;
pub mod read;
pub mod recordio;
pub mod unsupported;
pub mod write;

use std::sync::LazyLock;
use std::time::Instant;

/// Milliseconds since 1970, on a clock that does not step while this process runs. The master
/// and the agent use it for timeouts as well as for timestamps.
#[must_use]
pub fn now_ms() -> u64 {
    static START: LazyLock<(Instant, u64)> =
        LazyLock::new(|| (Instant::now(), synod_io::clock::now_ms()));
    START.1 + START.0.elapsed().as_millis() as u64
}
