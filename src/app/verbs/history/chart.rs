//! A chart in one line of a terminal.

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
pub const GAP: char = '·';

/// A bar for each value, where `limit` or the highest value is a full one. Zero has the lowest bar, so it differs from a gap.
pub fn bars(values: &[Option<u32>], limit: Option<u32>) -> String {
    let top = u64::from(
        values
            .iter()
            .copied()
            .chain([limit])
            .flatten()
            .max()
            .unwrap_or(0),
    );
    let bar = |value: u32| {
        let height = (u64::from(value) * BARS.len() as u64).div_ceil(top.max(1));
        BARS.get(height.saturating_sub(1) as usize).copied()
    };
    (values.iter())
        .map(|value| value.and_then(bar).unwrap_or(GAP))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_not_zero() {
        let values = [Some(0), None, Some(1), Some(40), Some(80)];
        assert_eq!(bars(&values, None), "▁·▁▄█");
        assert_eq!(bars(&values, Some(160)), "▁·▁▂▄");
        assert_eq!(bars(&[None, Some(0)], None), "·▁");
    }
}
