//! Sets the global allocator. This is a crate of its own, so that every allocation is optimised although the command line
//! is not.

/// The replicated tables are many small, long-lived allocations among short-lived messages. The
/// system's allocator is slow with this mixture, and fragments the memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
