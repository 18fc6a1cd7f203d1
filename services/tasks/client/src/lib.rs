//! Communication between the parts of synod's cluster manager.
//!
//! | module | contents |
//! |---|---|
//! | [`http`] | requests, and finding the master among the nodes |
//! | [`api`] | the JSON of the routes for apps |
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

pub mod api;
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

/// The agent's time, for timeouts as well as for timestamps.
pub use synod_io::clock::steady_ms as now_ms;
