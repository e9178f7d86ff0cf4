//! Creates the ServiceAccount `default` in every active namespace.
//! <https://kubernetes.io/docs/concepts/security/service-accounts/#default-service-accounts>

use super::action::{Action, Plan, Target};
use super::cluster_state::{Change, ClusterState, Key, ObjectId};
use super::runner::Controller;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ServiceAccount;
use serde_json::json;

const NAME: &str = "default";

pub struct DefaultServiceAccounts;

impl Controller for DefaultServiceAccounts {
    fn name(&self) -> &'static str {
        "service-account-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.namespaces.identify(key)
    }

    fn affected_keys(&self, _: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            Change::Namespace(diff) => diff.key().into_iter().collect(),
            Change::ServiceAccount(diff) if diff.new.is_none() => {
                let key = diff.key().filter(|(_, name)| name == NAME);
                key.map(|(namespace, _)| (String::new(), namespace))
                    .into_iter()
                    .collect()
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, _: Timestamp) -> Plan {
        let account = (key.1.clone(), NAME.to_owned());
        if !super::namespace::is_active(state, &key.1)
            || state.service_accounts.get(&account).is_some()
        {
            return Plan::default();
        }
        Plan::of(vec![Action::Create {
            target: Target::named::<ServiceAccount>(&key.1, NAME),
            object: json!({"metadata": {"name": NAME, "namespace": key.1}}),
        }])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_account_is_created_in_active_namespaces() {
        let at = "2026-01-01T00:00:00Z";
        let state = ClusterState::of(&[
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}),
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "b", "deletionTimestamp": at}}),
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "c"}}),
            json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default", "namespace": "c"}}),
        ]);
        for (namespace, expected) in [("a", 1), ("b", 0), ("c", 0), ("d", 0)] {
            let key = (String::new(), namespace.to_owned());
            let plan = DefaultServiceAccounts.reconcile(&state, &key, Timestamp::UNIX_EPOCH);
            assert_eq!(plan.actions.len(), expected, "{namespace}");
        }
    }
}
