//! Tests of the binary with real processes, sockets, disks and signals.
//!
//! [`cluster`] starts and stops nodes, [`synod_network`] connects them, and [`history`] puts load
//! on them and checks their responses. The other modules are scenarios.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod addresses;
mod backup;
mod bad_input;
mod cache_clients;
mod cache_cluster;
mod cast;
mod chat;
mod churn;
mod clients;
mod cluster;
mod command_line;
mod compare;
mod conformance;
mod console;
mod crashes;
mod demo;
mod deployment;
mod elect;
mod engines;
mod etcd_admin;
mod etcd_api;
mod etcd_differential;
mod etcd_greedy;
mod etcd_leases;
mod extremes;
mod fs;
mod full_disks;
mod gossip;
mod greedy;
mod history;
mod hung_disk;
mod job;
mod keyless_groups;
mod kv_http;
mod kv_leases;
mod kv_mvcc;
mod lab_page;
mod leaders;
mod lifecycle;
mod logs;
mod manual;
mod members;
mod memory;
mod modes;
mod operations;
mod operators;
mod panics;
mod partitions;
mod paxos;
mod ports;
mod preload;
mod protocol_ports;
mod queue;
mod recover;
mod redis;
mod reference;
mod rejoin;
mod repair;
mod s3;
mod scrub;
mod sdk;
mod secure;
mod serving;
mod slips;
mod stopping;
mod store;
mod syncs;
mod tasks;
mod torture;
mod two_foundings;
mod up;
mod upgrade;
mod usability;
mod verbs;
mod volumes;
mod watches;
mod workers;
mod zookeeper;

use synod_skip::signals;
