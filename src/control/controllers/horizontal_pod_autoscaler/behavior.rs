//! Applies stabilization windows, scaling policies and replica limits to the recommended number of replicas.
//! <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/#configurable-scaling-behavior>

use crate::clock;
use crate::cluster_state::pod_usage::{ScalingHistory, ScalingRecord};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{
    HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerBehavior,
};

/// Upstream's `--horizontal-pod-autoscaler-downscale-stabilization`.
const DOWN_WINDOW_SECONDS: i32 = 300;

pub struct ScalingInput<'a> {
    pub current: i32,
    pub min_replicas: i32,
    pub max_replicas: i32,
    pub history: &'a ScalingHistory,
    pub now: Timestamp,
}

/// Reason and message of a condition.
pub type ReasonAndMessage = (&'static str, &'static str);

#[derive(Debug)]
pub struct ScalingDecision {
    pub replicas: i32,
    pub able_to_scale: ReasonAndMessage,
    pub is_limited: bool,
    pub scaling_limited: ReasonAndMessage,
}

const READY: ReasonAndMessage = ("ReadyForNewScale", "recommended size matches current size");
const SCALE_UP_STABILIZED: ReasonAndMessage = (
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const SCALE_DOWN_STABILIZED: ReasonAndMessage = (
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent recommendation",
);
const WITHIN: ReasonAndMessage = (
    "DesiredWithinRange",
    "the desired count is within the acceptable range",
);
const TOO_MANY: ReasonAndMessage = (
    "TooManyReplicas",
    "the desired replica count is more than the maximum replica count",
);
const TOO_FEW: ReasonAndMessage = (
    "TooFewReplicas",
    "the desired replica count is less than the minimum replica count",
);
const UP_RATE: ReasonAndMessage = (
    "ScaleUpLimit",
    "the desired replica count is increasing faster than the maximum scale rate",
);
const DOWN_RATE: ReasonAndMessage = (
    "ScaleDownLimit",
    "the desired replica count is decreasing faster than the maximum scale rate",
);

/// The number of replicas to set for the recommendation `wanted`. Without `behavior`, upstream's defaults apply.
pub fn normalize(
    limits: &ScalingInput<'_>,
    behavior: Option<&HorizontalPodAutoscalerBehavior>,
    desired: i32,
) -> ScalingDecision {
    let up = behavior.and_then(|b| b.scale_up.as_ref());
    let down = behavior.and_then(|b| b.scale_down.as_ref());
    let window = |rules: Option<&HPAScalingRules>, otherwise| {
        let seconds = rules.and_then(|r| r.stabilization_window_seconds);
        seconds.unwrap_or(otherwise)
    };
    let windows = (window(up, 0), window(down, DOWN_WINDOW_SECONDS));
    let steady = stabilize(limits, windows, desired);
    let able = match steady == desired {
        true => READY,
        false if desired >= limits.current => SCALE_UP_STABILIZED,
        false => SCALE_DOWN_STABILIZED,
    };
    let (replicas, limit) = limit(limits, up, down, steady);
    ScalingDecision {
        replicas,
        able_to_scale: able,
        is_limited: limit != WITHIN,
        scaling_limited: limit,
    }
}

fn stabilize(limits: &ScalingInput<'_>, (up, down): (i32, i32), desired: i32) -> i32 {
    let (mut lowest, mut highest) = (desired, desired);
    for memo in &limits.history.recommendations {
        if is_within(memo, up, limits.now) {
            lowest = lowest.min(memo.replicas);
        }
        if is_within(memo, down, limits.now) {
            highest = highest.max(memo.replicas);
        }
    }
    limits.current.max(lowest).min(highest)
}

fn is_within(memo: &ScalingRecord, seconds: i32, now: Timestamp) -> bool {
    clock::after(memo.at, seconds.into()) > now && !clock::is_ahead(memo.at, now)
}

fn limit(
    limits: &ScalingInput<'_>,
    up: Option<&HPAScalingRules>,
    down: Option<&HPAScalingRules>,
    desired: i32,
) -> (i32, ReasonAndMessage) {
    let current = limits.current;
    if desired > current {
        let rate = up_limit(limits, up).max(current);
        let (most, reason) = if limits.max_replicas > rate {
            (rate, UP_RATE)
        } else {
            (limits.max_replicas, TOO_MANY)
        };
        if desired > most {
            return (most, reason);
        }
    } else if desired < current {
        let rate = down_limit(limits, down).min(current);
        let (least, reason) = if limits.min_replicas < rate {
            (rate, DOWN_RATE)
        } else {
            (limits.min_replicas, TOO_FEW)
        };
        if desired < least {
            return (least, reason);
        }
    }
    (desired, WITHIN)
}

fn policy(kind: &str, value: i32) -> HPAScalingPolicy {
    HPAScalingPolicy {
        type_: kind.to_owned(),
        value,
        period_seconds: 15,
    }
}

/// The number of replicas at the start of the policy's period.
fn replicas_at_period_start(limits: &ScalingInput<'_>, policy: &HPAScalingPolicy) -> i32 {
    let scaled = limits.history.changes.iter();
    let recent = scaled.filter(|memo| is_within(memo, policy.period_seconds, limits.now));
    recent.fold(limits.current, |sum, memo| {
        sum.saturating_sub(memo.replicas)
    })
}

fn up_limit(limits: &ScalingInput<'_>, rules: Option<&HPAScalingRules>) -> i32 {
    let select = rules.and_then(|r| r.select_policy.as_deref());
    if select == Some("Disabled") {
        return limits.current;
    }
    let usual = [policy("Pods", 4), policy("Percent", 100)];
    let policies = rules.and_then(|r| r.policies.as_deref()).unwrap_or(&usual);
    let proposed = policies.iter().map(|policy| {
        let start = replicas_at_period_start(limits, policy);
        match policy.type_.as_str() {
            "Pods" => start.saturating_add(policy.value),
            // ⌈start · (1 + value / 100)⌉
            _ => percent_of(start, 100_i64.saturating_add(policy.value.into()), true),
        }
    });
    match select {
        Some("Min") => proposed.min(),
        _ => proposed.max(),
    }
    .unwrap_or(limits.current)
}

fn down_limit(limits: &ScalingInput<'_>, rules: Option<&HPAScalingRules>) -> i32 {
    let select = rules.and_then(|r| r.select_policy.as_deref());
    if select == Some("Disabled") {
        return limits.current;
    }
    let usual = [policy("Percent", 100)];
    let policies = rules.and_then(|r| r.policies.as_deref()).unwrap_or(&usual);
    let proposed = policies.iter().map(|policy| {
        let start = replicas_at_period_start(limits, policy);
        match policy.type_.as_str() {
            "Pods" => start.saturating_sub(policy.value),
            _ => percent_of(start, 100_i64.saturating_sub(policy.value.into()), false),
        }
    });
    // The largest scale-down gives the smallest number.
    match select {
        Some("Min") => proposed.max(),
        _ => proposed.min(),
    }
    .unwrap_or(limits.current)
}

fn percent_of(start: i32, percent: i64, up: bool) -> i32 {
    let all = i64::from(start).saturating_mul(percent);
    let more = i64::from(up && all.rem_euclid(100) > 0);
    i32::try_from(all.div_euclid(100) + more).unwrap_or(i32::MAX)
}
