//! Keeps a restored cluster from going on with what was ordered before its snapshot. The executor ends its own records.

use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_records::compose::DELETION_APP;
use coracle_records::maintenance::{self, Maintenance, Phase};
use serde_json::Value;

/// Whether this object of the snapshot is a Job that deletes a project's volumes, or its pod.
pub fn deletes_data(key: &str, json: &[u8]) -> Result<bool, serde_json::Error> {
    if !key.starts_with("pods/") && !key.starts_with("jobs.batch/") {
        return Ok(false);
    }
    let object: Value = serde_json::from_slice(json)?;
    Ok(object.field(["metadata", "labels", "app"]) == DELETION_APP)
}

/// Returns the record of maintenance with its turns cancelled. The leader lifts their cordons, and reports a damaged record.
pub fn cancel_maintenance(key: &str, json: &[u8]) -> Option<Vec<u8>> {
    if key.strip_prefix("configmaps/kube-system/") != Some(maintenance::NAME) {
        return None;
    }
    let mut config_map: Value = serde_json::from_slice(json).ok()?;
    let mut record = Maintenance::of(&config_map).ok()?;

    let now = coracle_object::clock::now().as_second();
    for turn in record.turns.values_mut() {
        if !turn.phase.has_ended() {
            turn.enter(Phase::Cancelled, "The cluster has been restored.", now);
        }
    }
    config_map.set(
        ["data", maintenance::KEY],
        serde_json::to_string(&record).ok()?,
    );
    Some(config_map.to_string().into_bytes())
}

#[cfg(test)]
mod tests {
    use crate::{Revocations, SnapshotAccess};
    use coracle_records::compose::DELETION_APP;
    use coracle_records::maintenance::{KEY, Maintenance, Phase, Purpose, Turn};
    use serde_json::json;

    #[test]
    fn a_restore_neither_deletes_volumes_nor_reboots() {
        const RECORD: &str = "configmaps/kube-system/coracle-maintenance";
        let labelled = |app: &str| json!({"metadata": {"labels": {"app": app}}});
        let turn = Turn {
            phase: Phase::Draining,
            holds_cordon: true,
            ..Turn::new(Purpose::Reboot, [].into(), 0)
        };
        let record = json!({"turns": {"pi-1": turn}}).to_string();

        let mut snapshot = SnapshotAccess::default();
        for (key, object) in [
            ("jobs.batch/shop/deletion", labelled(DELETION_APP)),
            ("pods/shop/deletion-x", labelled(DELETION_APP)),
            ("pods/shop/web", labelled("web")),
            (RECORD, json!({"data": {KEY: record}})),
        ] {
            snapshot
                .add(key, object.to_string().as_bytes(), &[])
                .unwrap();
        }
        let directory = tempfile::tempdir().unwrap();
        let changes = snapshot
            .revoke(&Revocations::default(), directory.path())
            .unwrap();

        let omitted = Vec::from_iter(&changes.omitted);
        assert_eq!(
            omitted,
            ["jobs.batch/shop/deletion", "pods/shop/deletion-x"]
        );
        let restored = serde_json::from_slice(&changes.replaced[RECORD]).unwrap();
        let turn = &Maintenance::of(&restored).unwrap().turns["pi-1"];
        assert_eq!((turn.phase, turn.holds_cordon), (Phase::Cancelled, true));
    }
}
