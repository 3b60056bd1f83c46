//! The program: see [`holdfast_server`].

use holdfast_allocator as _;

fn main() -> std::process::ExitCode {
    holdfast_server::main()
}
