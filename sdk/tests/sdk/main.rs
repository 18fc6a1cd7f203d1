//! Tests of replicated services and of the simulator, through the public interface. The clients
//! need the program `synod`, and are tested in `apps/synod/tests/processes/sdk.rs`.

#![allow(clippy::unwrap_used)]

mod compare;
mod connect;
mod disk;
mod equal;
mod group;
mod operate;
mod replicate;
mod rolling;
mod secure;
mod sim;
mod slips;
mod strangers;
mod upgrade;
mod values;
mod versions;
mod wire;
