//! Permissions of users in a namespace: the parts of the roles `view`, `edit` and `admin`, and the roles for routes.

use super::{GROUP, Grant, READ, Role, WRITE, role};
use coracle_ingress_rules::gateway::GROUP as GATEWAY_API;

const ROUTES: &str = "grpcroutes httproutes";

pub(super) const ROLES: &[Role] = &[
    Role {
        name: "system:aggregate-to-view",
        aggregated_into: Some("view"),
        grants: &[
            Grant(
                READ,
                "core",
                "bindings configmaps endpoints events limitranges namespaces namespaces/status persistentvolumeclaims persistentvolumeclaims/status pods pods/log pods/status replicationcontrollers replicationcontrollers/scale replicationcontrollers/status resourcequotas resourcequotas/status serviceaccounts services services/status",
            ),
            Grant(READ, "discovery.k8s.io", "endpointslices"),
            // The same objects as the core group's events.
            Grant(READ, "events.k8s.io", "events"),
            Grant(
                READ,
                "resource.k8s.io",
                "resourceclaims resourceclaims/status resourceclaimtemplates",
            ),
            Grant(
                READ,
                "apps",
                "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status replicasets replicasets/scale replicasets/status statefulsets statefulsets/scale statefulsets/status",
            ),
            Grant(
                READ,
                "autoscaling",
                "horizontalpodautoscalers horizontalpodautoscalers/status",
            ),
            Grant(READ, "batch", "cronjobs cronjobs/status jobs jobs/status"),
            Grant(
                READ,
                "policy",
                "poddisruptionbudgets poddisruptionbudgets/status",
            ),
            Grant(
                READ,
                "networking.k8s.io",
                "ingresses ingresses/status networkpolicies",
            ),
        ],
    },
    Role {
        name: "system:aggregated-metrics-reader",
        aggregated_into: Some("view"),
        grants: &[Grant("get list watch", "metrics.k8s.io", "pods nodes")],
    },
    Role {
        name: "system:aggregate-to-edit",
        aggregated_into: Some("edit"),
        grants: &[
            Grant(
                READ,
                "core",
                "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy",
            ),
            Grant("impersonate", "core", "serviceaccounts"),
            Grant(
                WRITE,
                "core",
                "configmaps events persistentvolumeclaims pods pods/attach pods/exec pods/portforward pods/proxy replicationcontrollers replicationcontrollers/scale secrets serviceaccounts services services/proxy",
            ),
            Grant("create", "core", "pods/eviction serviceaccounts/token"),
            Grant(
                WRITE,
                "apps",
                "daemonsets deployments deployments/rollback deployments/scale replicasets replicasets/scale statefulsets statefulsets/scale",
            ),
            Grant(WRITE, "autoscaling", "horizontalpodautoscalers"),
            Grant(WRITE, "batch", "cronjobs jobs"),
            Grant(
                WRITE,
                "resource.k8s.io",
                "resourceclaims resourceclaimtemplates",
            ),
            Grant(WRITE, "policy", "poddisruptionbudgets"),
            Grant(WRITE, "networking.k8s.io", "ingresses networkpolicies"),
            Grant(
                "create delete deletecollection get list patch update watch",
                "coordination.k8s.io",
                "leases",
            ),
        ],
    },
    Role {
        name: "system:aggregate-to-admin",
        aggregated_into: Some("admin"),
        grants: &[
            Grant(
                "create",
                "authorization.k8s.io",
                "localsubjectaccessreviews",
            ),
            Grant(
                "create delete deletecollection get list patch update watch",
                GROUP,
                "rolebindings roles",
            ),
        ],
    },
    // Upstream's `view` and `edit` lack Gateway API, so these are not aggregated. The console's links have them.
    role("coracle:view-routes", &[Grant(READ, GATEWAY_API, ROUTES)]),
    role(
        "coracle:edit-routes",
        &[
            Grant(READ, GATEWAY_API, ROUTES),
            Grant(WRITE, GATEWAY_API, ROUTES),
        ],
    ),
];
