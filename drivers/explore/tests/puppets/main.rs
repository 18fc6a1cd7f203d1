//! Tests of the explorer, using an engine that is controlled by requests.

mod goals;
mod links;
mod puppet;
mod twins;
