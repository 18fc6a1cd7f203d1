//! Tests of `synod-net`, against servers on loopback that each test starts.

#![cfg(test)]

mod accept;
mod control;
mod failover;
mod framed;
mod hello;
mod http;
mod shared_ports;
#[cfg(target_os = "linux")]
mod tcp;
