//! The program that the smoke test runs. It is an example, so that `cargo build` leaves it out.

fn main() -> std::process::ExitCode {
    synod::main()
}
