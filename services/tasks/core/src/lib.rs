//! A cluster manager modelled on Mesos, as pure state machines.
//!
//! ```text
//!  schedulers ──Call──▶ ┌────────┐ ──ToAgent──▶ ┌───────┐ ──ToExecutor──▶ executors ──▶ tasks
//!             ◀─Event── │ master │ ◀─ToMaster── │ agent │ ◀───updates────
//!                       └───┬────┘              └───┬───┘
//!                 Registry, in the log      its journal, on its disk
//! ```
//!
//! The [`Registry`] holds the state that cannot be rebuilt from reports: frameworks and their
//! deadlines, agents, quotas, reservations, and the apps of the built-in scheduler. The leader's
//! [`Duty`] is a [`master`], which learns the rest from the agents that register with it, and
//! offers free resources by dominant-resource fairness. An [`agent`] owns its tasks and their
//! updates. Both hold back their messages until their records are durable.
//!
//! # Invariants
//!
//! 1. No resource of an agent is in two offers or tasks at once ([`Cluster::check`]).
//! 2. A task is handed to an executor at most once. Only the task of an app is launched again, by its
//!    agent, after an end of which no master knows.
//! 3. Each update reaches the scheduler at least once, in order, and always with the same uuid.
//! 4. A task that is killed, or whose framework is removed, ends once its agent can be reached.
//! 5. A scheduler that was replaced changes nothing.
//! 6. A task that is reported dropped never ran, and a framework that has received its id is in the
//!    registry.
//! 7. Updates, rollbacks and drains keep the [promised](App::promised) number of healthy instances.
//! 8. A task of an app leaves the [address list](Cluster::is_listed) for good at least
//!    [`unlist_ms`](UpdateSettings::unlist_ms) before it is killed.
//! 9. One broken machine does not fail the update to a good version.
//! 10. A scheduled time starts at most one run of a periodic app, unless the clock is set back: by
//!     over three hours for a fixed time of day, and otherwise by over a minute. The schedule then goes on.
//! 11. A connection to a confirmed address reaches the intended app or nothing, however old the
//!     route is.
//! 12. An app with a volume is rolled back only on request.
//!
//! All but the first span several machines; the crate `synod-tasks-sim` checks them.
//!
//! Papers: B. Hindman et al., *Mesos*, NSDI 2011; A. Ghodsi et al., *Dominant Resource Fairness*,
//! NSDI 2011.

#![no_std]

extern crate alloc;

pub mod agent;
mod app;
mod app_task_id;
mod clock;
mod cluster;
mod deployment;
mod duty;
mod explain;
mod files;
mod health;
mod id;
mod instances;
mod maintenance;
pub mod master;
mod message;
mod naming;
mod nodes;
mod options;
pub mod own_user;
mod penalties;
mod registry;
mod resources;
pub mod routes;
#[cfg(test)]
mod samples;
mod spread;
mod task;
mod update_problems;
mod versions;
mod volumes;

pub use app::{App, AppSpec, BUILT_IN, Restart, Slot};
pub use app_task_id::AppTaskId;
pub use clock::{MasterClocks, Reading};
pub use cluster::{
    AgentTasks, AgentView, Agents, Cluster, FrameworkView, Frameworks, InverseOffers, Offer, Offers,
};
pub use deployment::{Plan, Rollout, RolloutState, UpdateSettings};
pub use duty::{Duty, DutyInput, Policy, Replicated};
pub use explain::Obstacle;
pub use files::{Digest, FileCommand, FileStore, PieceId, PieceStorage, StoredPiece};
pub use id::{
    AgentId, AppName, ContainerId, ExecutorId, FrameworkId, Json, Link, OfferId, Role, TaskId,
    TaskKey, Text, check_name,
};
pub use maintenance::{
    Drain, DrainConfig, DrainState, InverseOffer, InverseOfferStatus, MachineId, Maintenance,
    MaintenanceOrder, Unavailability, Window,
};
pub use message::{
    Call, Event, Launch, News, Operation, Order, Refusal, Registration, Subscription, ToAgent,
    ToExecutor, ToMaster,
};
pub use nodes::{NODE_ATTRIBUTES, Nodes, node_attributes};
pub use options::{AppOptions, PastVersion, Runs, Schedule};
pub use registry::{Admission, AgentInfo, FrameworkInfo, Registry, Standing};
pub use resources::{Amount, Resource, Resources};
pub use task::{
    Container, ExecutorKind, ExecutorSpec, Report, Source, State, Status, Task, TaskSpec,
};
pub use versions::MAX_KEPT_VERSIONS;
pub use volumes::VOLUMES_ATTRIBUTE;

synod_engine::rules! {
    /// The rules on which the invariants depend.
    pub trait Rules {
        /// Only calls that name the framework's current stream are obeyed.
        fn old_streams_are_fenced;
        /// The resources of tasks that a registering agent reports are not offered.
        fn returning_tasks_are_counted;
        /// A registration that a later one has overtaken, or whose id is in use, is ignored.
        fn late_registrations_are_ignored;
        /// The master's outputs wait until its earlier changes are in the log.
        fn outputs_wait_for_the_log;
        /// An agent keeps an update until the scheduler has acknowledged it.
        fn updates_are_kept;
        /// An executor that subscribes again is not handed the tasks that it has.
        fn known_tasks_are_not_launched;
        /// An old task of an app stops only after its replacement has been healthy.
        fn replacements_are_awaited;
        /// An update without room counts the instances that are down before it stops another.
        fn unavailable_instances_are_counted;
        /// A task is killed only some time after it has left the address list.
        fn unlisting_precedes_term;
        /// A new task avoids the machines on which its app has just failed.
        fn failed_machines_are_avoided;
        /// An address is used only if its agent confirms that the port belongs to the app.
        fn addresses_are_confirmed;
        /// A freed port goes to another app only after all confirmations have expired.
        fn freed_ports_rest;
        /// A schedule does not wait for a time that only a wrong clock has shown.
        fn schedules_follow_corrections;
    }
}
