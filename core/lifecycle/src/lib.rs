//! The data that operator commands exchange with services.
//!
//! | module | contents |
//! |---|---|
//! | `cluster` | [`ClusterState`]: the feature level, nodes that are draining or restarting, an unfinished restore |
//! | `report` | a service's answers: [`Health`], [`Departure`], [`DiskUsage`] |
//! | `admin` | [`AdminRequest`] and [`AdminReply`], which commands exchange with a node |
//!
//! Services give their answers through the trait `Lifecycle` of `synod-http`.

#![no_std]

extern crate alloc;

mod admin;
mod cluster;
mod report;

pub use admin::{AdminReply, AdminRequest, NodeHealth, ServiceHealth};
pub use cluster::{ClusterCommand, ClusterState, FeatureLevel};
pub use report::{Departure, DiskUsage, Gauge, Health, MAX_AFFECTED, Placement, Problem, Severity};
