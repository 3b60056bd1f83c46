//! The program: see [`holdfast_server`].

/// The replicated tables consist of many small allocations that live long, among messages that live
/// for moments. The system's allocator is slow with this mixture, and fragments the memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    holdfast_server::main()
}
