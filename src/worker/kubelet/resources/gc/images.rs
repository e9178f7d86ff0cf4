//! Selects images to remove, like upstream's image manager: unused ones above the minimum age, least recently used
//! first.

use coracle_image::ImageUsage;

/// Images that may be removed, in order: not in use, not pinned, not the only copy, and present for at least `age_min_ms`.
pub fn removable(stock: Vec<ImageUsage>, age_min_ms: i64, now_ms: i64) -> Vec<ImageUsage> {
    let mut list = stock;
    list.retain(|stored| {
        let is_kept = stored.is_in_use || stored.is_pinned || stored.may_be_only_copy;
        !is_kept && now_ms - stored.found_ms >= age_min_ms
    });
    list.sort_by(|one, other| {
        let key = |stock: &ImageUsage| (stock.used_ms, stock.found_ms);
        key(one)
            .cmp(&key(other))
            .then_with(|| one.image.id.cmp(&other.image.id))
    });
    list
}

/// Bytes to free so that disk usage drops from above `high` to `low` percent; 0 if it is not above `high`.
pub fn bytes_to_free(capacity: u64, available: u64, high_percent: u8, low_percent: u8) -> u64 {
    if capacity == 0 || high_percent >= 100 {
        return 0;
    }
    let used = u128::from(capacity.saturating_sub(available));
    if used * 100 < u128::from(capacity) * u128::from(high_percent) {
        return 0;
    }
    let target = u128::from(capacity) * u128::from(100 - low_percent.min(100)) / 100;
    u64::try_from(target.saturating_sub(u128::from(available))).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_oci::{Image, ImageConfig};

    #[test]
    fn unused_longest_first_and_never_those_in_use_young_or_pinned() {
        let one = |id: &str, found_ms: i64, used_ms: i64| ImageUsage {
            image: Image {
                id: id.to_owned(),
                tags: Vec::new(),
                digests: Vec::new(),
                layers: Vec::new(),
                size_bytes: 0,
                config: ImageConfig::default(),
            },
            found_ms,
            used_ms,
            is_in_use: false,
            is_pinned: false,
            may_be_only_copy: false,
        };
        let mut stock = vec![
            one("a", 0, 5),
            one("b", 0, 100),
            one("c", 0, 0),
            one("d", 100, 0),
            one("e", 200, 200),
            one("f", 0, 0),
            one("g", 0, 0),
            one("h", 0, 0),
        ];
        stock[5].is_in_use = true;
        stock[6].is_pinned = true;
        stock[7].may_be_only_copy = true;
        let order = |age_min_ms: i64| -> Vec<String> {
            let removable = removable(stock.clone(), age_min_ms, 200);
            removable
                .into_iter()
                .map(|stored| stored.image.id)
                .collect()
        };
        assert_eq!(order(100), ["c", "d", "a", "b"]);
        assert_eq!(order(150), ["c", "a", "b"]);
    }

    #[test]
    fn thresholds_in_percent_of_use() {
        for (available, high, low, expected) in [
            (16, 85, 80, 0),
            (15, 85, 80, 5),
            (0, 85, 80, 20),
            (0, 100, 80, 0),
            (50, 1, 0, 50),
        ] {
            assert_eq!(
                bytes_to_free(100, available, high, low),
                expected,
                "{available}"
            );
        }
        assert_eq!(bytes_to_free(0, 0, 85, 80), 0);
    }
}
