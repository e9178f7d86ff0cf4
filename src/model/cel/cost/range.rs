//! Ranges of costs and sizes, with arithmetic that does not overflow.

use crate::cost::scale;

/// The least and the most that a cost or size can be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    pub min: u64,
    pub max: u64,
}

impl Range {
    pub const UNKNOWN: Range = Range {
        min: 0,
        max: u64::MAX,
    };

    pub fn exactly(number: u64) -> Range {
        Range {
            min: number,
            max: number,
        }
    }

    fn combine(self, other: Range, combine: fn(u64, u64) -> u64) -> Range {
        Range {
            min: combine(self.min, other.min),
            max: combine(self.max, other.max),
        }
    }

    pub fn plus(self, other: Range) -> Range {
        self.combine(other, u64::saturating_add)
    }

    pub fn times(self, other: Range) -> Range {
        self.combine(other, u64::saturating_mul)
    }

    pub fn scaled(self, factor: f64) -> Range {
        Range {
            min: scale(self.min, factor),
            max: scale(self.max, factor),
        }
    }

    /// The union of both.
    pub fn or(self, other: Range) -> Range {
        Range {
            min: self.min.min(other.min),
            max: self.max.max(other.max),
        }
    }
}
