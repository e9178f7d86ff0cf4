use super::*;

const CAPACITY: u64 = 1_000_000;

/// The forecast of each minute.
fn forecasts(minutes: u64, used: fn(u64) -> u64) -> Vec<Option<Forecast>> {
    let mut trend = Trend::default();
    let start = Instant::now();
    let observe = |minute| {
        let usage = Usage {
            used: used(minute),
            free: CAPACITY - used(minute),
        };
        trend.observe(usage, Usage::default(), start + Duration::from_mins(minute))
    };
    (0..=minutes).map(observe).collect()
}

#[test]
fn steady_growth_is_predicted() {
    for (mut all, when, is_urgent) in [
        (
            forecasts(6, |minute| minute * 50_000),
            "in less than an hour",
            false,
        ),
        (
            forecasts(60, |minute| minute * 3_333),
            "in about 4 hours",
            true,
        ),
        (
            forecasts(1440, |minute| minute / 60 * 20_000),
            "in about 27 hours",
            true,
        ),
        (
            forecasts(6 * 1440, |minute| minute / 1440 * 100_000),
            "in about 4 days",
            false,
        ),
    ] {
        let forecast = all.pop().flatten().unwrap();
        assert_eq!(
            (forecast.when().as_str(), forecast.is_urgent),
            (when, is_urgent)
        );
    }
}

#[test]
fn bursts_rotation_and_slow_growth_are_no_trend() {
    for all in [
        forecasts(9000, |_| CAPACITY),
        forecasts(9000, |minute| minute + minute.min(4) * 200_000),
        forecasts(9000, |minute| minute + minute.min(40) * 10_000),
        forecasts(9000, |minute| 700_000 + minute % 45 * 2_000),
        forecasts(9000, |minute| minute * 10),
    ] {
        assert_eq!(all.into_iter().flatten().next(), None);
    }
}
