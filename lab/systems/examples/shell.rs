//! Runs the lab's commands from standard input.

fn main() {
    synod_lab::shell(&synod_lab_systems::all());
}
