//! The program: see [`holdfast_server`].

/// The replicated tables are many small, long-lived allocations among short-lived messages. The
/// system's allocator is slow with this mixture, and fragments the memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    holdfast_server::main()
}
