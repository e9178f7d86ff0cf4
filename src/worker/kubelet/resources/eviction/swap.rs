//! The memory that the kernel can still gain by swapping.
//!
//! It swaps only when memory is nearly full, which is below the threshold for eviction. So without this figure, pods would
//! be evicted before any of them could use the swap.

use crate::host::usage::node;
use crate::inventory::Pods;
use crate::spec::resources::cgroup;
use coracle_runtime::Runtime;

/// zram keeps the compressed pages in memory, so only a part of what is swapped becomes free.
const COMPRESSION_RATIO: u64 = 2;

pub fn reclaimable_bytes(pods: &Pods, runtime: &Runtime) -> u64 {
    let swap_free = node::memory().swap_free;
    if swap_free == 0 {
        return 0;
    }

    let mut reader = runtime.usage_reader();
    let mut swappable = 0_u64;
    for view in pods.views() {
        let pod = runtime.cgroup(&cgroup(&view.pod));
        for container in view
            .containers
            .values()
            .filter(|container| container.running)
        {
            let bytes = reader.read_swappable_bytes(&format!("{pod}/{}", container.id));
            swappable = swappable.saturating_add(bytes.unwrap_or(0));
        }
    }
    swappable.min(swap_free) / COMPRESSION_RATIO
}
