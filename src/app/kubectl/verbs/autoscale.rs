//! `coracle autoscale`: creates a `HorizontalPodAutoscaler` for a workload.

use super::derived_object::DerivedArgs;
use super::new_object::new_object;
use crate::Outcome;
use crate::connect::ClientArgs;
use crate::select::SelectedObject;
use coracle_object::json_fields::FieldsMut;
use coracle_object::quantity::Quantity;
use serde_json::{Value, json};

#[derive(Debug, clap::Args)]
pub struct AutoscaleArgs {
    #[command(flatten)]
    derived: DerivedArgs,
    #[command(flatten)]
    bounds: Bounds,
}

#[derive(Debug, Clone, Default, clap::Args)]
struct Bounds {
    /// Name of the autoscaler; default: the workload's name.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Minimum number of replicas; -1: the server's default.
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_negative_numbers = true)]
    min: i32,
    /// Maximum number of replicas.
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    max: i32,
    /// Target CPU utilization in percent of the request; -1: the server's default.
    #[arg(long, value_name = "PERCENT", default_value_t = -1, allow_negative_numbers = true, conflicts_with = "cpu")]
    cpu_percent: i32,
    /// Target CPU usage: `70%` of the request, or `500m` per pod.
    #[arg(long, value_name = "AMOUNT")]
    cpu: Option<String>,
    /// Target memory usage: `70%` of the request, or `200Mi` per pod.
    #[arg(long, value_name = "AMOUNT")]
    memory: Option<String>,
}

pub async fn run(args: AutoscaleArgs, client: ClientArgs) -> Outcome {
    let Bounds { min, max, .. } = args.bounds;
    anyhow::ensure!(
        max >= 1,
        "--max=MAXPODS is required and must be at least 1, max: {max}"
    );
    anyhow::ensure!(
        max >= min,
        "--max=MAXPODS must be larger or equal to --min=MINPODS, max: {max}, min: {min}"
    );
    let make = |chosen: &SelectedObject| autoscaler(chosen, &args.bounds);
    args.derived.create(client, "autoscaled", make).await
}

fn autoscaler(chosen: &SelectedObject, bounds: &Bounds) -> Result<Value, anyhow::Error> {
    let kind = chosen.reference.resource.kind.as_str();
    anyhow::ensure!(
        matches!(
            kind,
            "Deployment" | "ReplicaSet" | "StatefulSet" | "ReplicationController"
        ),
        "cannot autoscale a {kind}: it has no scale subresource"
    );
    let mut metrics = Vec::new();
    if bounds.cpu_percent > 0 {
        metrics.push(metric("cpu", &format!("{}%", bounds.cpu_percent))?);
    }
    for (name, amount) in [("cpu", &bounds.cpu), ("memory", &bounds.memory)] {
        if let Some(amount) = amount {
            metrics.push(metric(name, amount)?);
        }
    }
    let name = bounds.name.as_ref().unwrap_or(&chosen.reference.name);
    let mut object = new_object("autoscaling/v2", "HorizontalPodAutoscaler", name);
    let mut spec = json!({
        "maxReplicas": bounds.max,
        "scaleTargetRef": {
            "apiVersion": chosen.reference.resource.api_version(), "kind": kind, "name": chosen.reference.name,
        },
    });
    if bounds.min > 0 {
        spec.set("minReplicas", json!(bounds.min));
    }
    if !metrics.is_empty() {
        spec.set("metrics", metrics);
    }
    object.set("spec", spec);
    Ok(object)
}

/// A percentage is relative to the request; an amount is per pod, by default in millicores or MiB.
fn metric(name: &str, amount: &str) -> Result<Value, anyhow::Error> {
    let target = if let Some(percent) = amount.strip_suffix('%') {
        let percent = percent.parse::<i32>().ok().filter(|percent| *percent > 0);
        let percent =
            percent.ok_or_else(|| anyhow::anyhow!("invalid {name} percentage: {amount:?}"))?;
        json!({"type": "Utilization", "averageUtilization": percent})
    } else {
        let bare = amount.chars().all(|character| character.is_ascii_digit());
        let unit = if name == "cpu" { "m" } else { "Mi" };
        let amount = if bare {
            format!("{amount}{unit}")
        } else {
            amount.to_owned()
        };
        Quantity::parse(&amount).map_err(|cause| anyhow::anyhow!("invalid {name}: {cause}"))?;
        json!({"type": "AverageValue", "averageValue": amount})
    };
    Ok(json!({"type": "Resource", "resource": {"name": name, "target": target}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts() {
        let target = |name: &str, amount: &str| {
            metric(name, amount)
                .map(|metric| metric["resource"]["target"].clone())
                .ok()
        };
        assert_eq!(target("cpu", "70%").unwrap()["averageUtilization"], 70);
        assert_eq!(target("cpu", "500").unwrap()["averageValue"], "500m");
        assert_eq!(target("memory", "200").unwrap()["averageValue"], "200Mi");
        assert_eq!(target("memory", "1Gi").unwrap()["averageValue"], "1Gi");
        assert!(target("cpu", "0%").is_none());
        assert!(target("cpu", "x").is_none());
    }
}
