//! The node's pressure conditions, and which pods they reject.

use super::REASON;
use crate::host::threshold::Signal;
use crate::pod::state::PodFailure;
use crate::spec::resources::{is_critical, qos_class};
use k8s_openapi::api::core::v1::{Pod, Toleration};

const MEMORY_TAINT: &str = "node.kubernetes.io/memory-pressure";

/// The pressure conditions that are true.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pressure {
    pub memory: bool,
    pub disk: bool,
    pub pids: bool,
}

impl Pressure {
    pub fn any(self) -> bool {
        self != Pressure::default()
    }

    pub(super) fn caused_by(signal: Signal) -> Pressure {
        let mut pressure = Pressure::default();
        match signal {
            Signal::MemoryAvailable => pressure.memory = true,
            Signal::PidAvailable => pressure.pids = true,
            Signal::NodefsAvailable
            | Signal::NodefsInodesFree
            | Signal::ImagefsAvailable
            | Signal::ImagefsInodesFree => pressure.disk = true,
        }
        pressure
    }

    fn names(self) -> Vec<&'static str> {
        [
            (self.disk, "DiskPressure"),
            (self.memory, "MemoryPressure"),
            (self.pids, "PIDPressure"),
        ]
        .into_iter()
        .filter(|(holds, _)| *holds)
        .map(|(_, name)| name)
        .collect()
    }
}

/// Admits or rejects `pod` under `pressure`, as upstream's eviction manager does.
pub fn admit(pod: &Pod, pressure: Pressure) -> Result<(), PodFailure> {
    if !pressure.any() || is_critical(pod) {
        return Ok(());
    }
    let only_memory = Pressure {
        memory: true,
        ..Pressure::default()
    };
    if pressure == only_memory && (qos_class(pod) != "BestEffort" || tolerates_memory(pod)) {
        return Ok(());
    }
    Err(PodFailure {
        reason: REASON.to_owned(),
        message: format!(
            "Pod was rejected: The node had condition: [{}]. ",
            pressure.names().join(" ")
        ),
    })
}

fn tolerates_memory(pod: &Pod) -> bool {
    let tolerations = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.tolerations.as_deref());
    let tolerates = |one: &Toleration| {
        let text = |field: &Option<String>| field.clone().unwrap_or_default();
        let effect = text(&one.effect);
        let key = text(&one.key);
        (effect.is_empty() || effect == "NoSchedule")
            && (key == MEMORY_TAINT || (key.is_empty() && text(&one.operator) == "Exists"))
            && (text(&one.operator) == "Exists" || text(&one.value).is_empty())
    };
    tolerations.unwrap_or_default().iter().any(tolerates)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn memory_pressure_keeps_best_effort_pods_out_and_disk_pressure_all() {
        let pod = |spec: serde_json::Value| -> Pod {
            let mut object = json!({"spec": {"containers": [{"name": "c"}]}});
            json_patch::merge(&mut object["spec"], &spec);
            serde_json::from_value(object).unwrap()
        };
        let burstable =
            json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": "1m"}}}]});
        let tolerant = json!({"tolerations": [{"key": MEMORY_TAINT, "operator": "Exists"}]});
        let critical = json!({"priority": 2_000_000_000});
        let memory = Pressure {
            memory: true,
            ..Pressure::default()
        };
        let disk = Pressure {
            disk: true,
            ..memory
        };
        for (spec, pressure, admitted) in [
            (json!({}), Pressure::default(), true),
            (json!({}), memory, false),
            (burstable.clone(), memory, true),
            (tolerant.clone(), memory, true),
            (burstable, disk, false),
            (tolerant, disk, false),
            (critical, disk, true),
        ] {
            assert_eq!(
                admit(&pod(spec.clone()), pressure).is_ok(),
                admitted,
                "{spec}"
            );
        }
        let error = admit(&pod(json!({})), disk).unwrap_err();
        assert_eq!(
            error.message,
            "Pod was rejected: The node had condition: [DiskPressure MemoryPressure]. "
        );
    }

    #[test]
    fn static_pods_are_critical() {
        for (annotations, expected) in [
            (json!({}), false),
            (json!({"kubernetes.io/config.source": "api"}), false),
            (json!({"kubernetes.io/config.source": "file"}), true),
            (json!({"kubernetes.io/config.mirror": "x"}), true),
        ] {
            let pod: Pod =
                serde_json::from_value(json!({"metadata": {"annotations": annotations}})).unwrap();
            assert_eq!(is_critical(&pod), expected);
        }
    }
}
