//! Tests of the state machine and its duties. `synod-queue-kit` simulates them under faults.

mod released;
mod scenarios;
