//! Messages between the copies of a replicated volume.

pub use coracle_volumes::fuzz_messages as run;
