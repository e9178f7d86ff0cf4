//! Resource usage of the node, pods and containers, like cAdvisor.
//!
//! Reads cgroups and /proc for `/stats/summary`, the metrics pages and the eviction manager.
//!
//! Files are read only on request, and requests within a second share one sample. Rates are differences between two
//! samples. Disks are measured one at a time, with a limit on the entries, and for at most a hundredth of the time.
//! Parsing and arithmetic are pure.

pub mod cadvisor;
pub mod claims;
pub(crate) mod counters;
pub mod daily_writes;
pub mod disk_traffic;
mod node_cpu;
pub mod resource_page;
mod sampler;
pub mod summary;
pub mod write_trial;

pub use sampler::Stats;
