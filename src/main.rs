//! The command line, nothing else.

use coracle::cli::allocator::CachingAllocator;

#[global_allocator]
static ALLOCATOR: CachingAllocator = CachingAllocator;

fn main() -> std::process::ExitCode {
    coracle::cli::main()
}
