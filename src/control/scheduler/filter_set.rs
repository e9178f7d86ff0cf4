//! Sets of filters, to record which of them rejected a pod.

/// A bit set of filters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FilterSet(u8);

impl FilterSet {
    pub const CORDON: FilterSet = FilterSet(1);
    pub const TAINTS: FilterSet = FilterSet(1 << 1);
    pub const NODE_AFFINITY: FilterSet = FilterSet(1 << 2);
    pub const PORTS: FilterSet = FilterSet(1 << 3);
    pub const RESOURCES: FilterSet = FilterSet(1 << 4);
    pub const VOLUMES: FilterSet = FilterSet(1 << 5);
    pub const SPREAD: FilterSet = FilterSet(1 << 6);
    pub const INTER_POD: FilterSet = FilterSet(1 << 7);
    pub const ALL: FilterSet = FilterSet(u8::MAX);

    pub fn add(&mut self, other: FilterSet) {
        self.0 |= other.0;
    }

    /// Whether the sets have a filter in common.
    pub fn intersects(self, other: FilterSet) -> bool {
        self.0 & other.0 != 0
    }
}
