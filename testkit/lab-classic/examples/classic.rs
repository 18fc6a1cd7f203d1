//! Runs commands of the lab from standard input on this crate's systems.

fn main() {
    synod_lab::shell(synod_lab_classic::SYSTEMS);
}
