//! The fields that hold names of other objects: kustomize's `nameReference` defaults.

/// A field of a kind. An empty group or version matches all.
#[derive(Debug, Clone, Copy)]
pub struct Referrer {
    pub group: &'static str,
    pub kind: &'static str,
    pub path: &'static str,
}

/// The kind whose objects are named.
#[derive(Debug, Clone, Copy)]
pub struct Referent {
    pub group: &'static str,
    pub kind: &'static str,
    /// In pods and in the pod templates of `pod_kinds`.
    pub pod_fields: &'static [&'static str],
    pub pod_kinds: &'static [Referrer],
    pub fields: &'static [Referrer],
}

const fn field(group: &'static str, kind: &'static str, path: &'static str) -> Referrer {
    Referrer { group, kind, path }
}

const RBAC: &str = "rbac.authorization.k8s.io";
const ADMISSION: &str = "admissionregistration.k8s.io";

/// Where the pod specs are.
const CONFIGURED_PODS: &[Referrer] = &[
    field("", "Pod", "spec"),
    field("", "PodTemplate", "template/spec"),
    field("", "Deployment", "spec/template/spec"),
    field("", "ReplicaSet", "spec/template/spec"),
    field("", "DaemonSet", "spec/template/spec"),
    field("", "StatefulSet", "spec/template/spec"),
    field("", "Job", "spec/template/spec"),
    field("", "CronJob", "spec/jobTemplate/spec/template/spec"),
];
const OTHER_PODS: &[Referrer] = &[
    field("", "Pod", "spec"),
    field("", "StatefulSet", "spec/template/spec"),
    field("", "Deployment", "spec/template/spec"),
    field("", "ReplicationController", "spec/template/spec"),
    field("", "CronJob", "spec/jobTemplate/spec/template/spec"),
    field("", "Job", "spec/template/spec"),
    field("", "DaemonSet", "spec/template/spec"),
];

/// The target of a HorizontalPodAutoscaler.
const SCALE_TARGET: &[Referrer] = &[field(
    "",
    "HorizontalPodAutoscaler",
    "spec/scaleTargetRef/name",
)];

const fn referent(
    group: &'static str,
    kind: &'static str,
    fields: &'static [Referrer],
) -> Referent {
    Referent {
        group,
        kind,
        pod_fields: &[],
        pod_kinds: &[],
        fields,
    }
}

pub const REFERENTS: &[Referent] = &[
    referent("", "Deployment", SCALE_TARGET),
    referent("", "ReplicationController", SCALE_TARGET),
    referent("", "ReplicaSet", SCALE_TARGET),
    referent("", "StatefulSet", SCALE_TARGET),
    Referent {
        pod_fields: &[
            "volumes/configMap/name",
            "containers/env/valueFrom/configMapKeyRef/name",
            "initContainers/env/valueFrom/configMapKeyRef/name",
            "containers/envFrom/configMapRef/name",
            "initContainers/envFrom/configMapRef/name",
            "volumes/projected/sources/configMap/name",
        ],
        pod_kinds: CONFIGURED_PODS,
        ..referent(
            "",
            "ConfigMap",
            &[
                field("", "Node", "spec/configSource/configMap"),
                field("", "Role", "rules/resourceNames"),
                field("", "ClusterRole", "rules/resourceNames"),
                field(
                    "",
                    "Ingress",
                    "metadata/annotations/nginx.ingress.kubernetes.io\\/fastcgi-params-configmap",
                ),
            ],
        )
    },
    Referent {
        pod_fields: &[
            "volumes/secret/secretName",
            "containers/env/valueFrom/secretKeyRef/name",
            "initContainers/env/valueFrom/secretKeyRef/name",
            "containers/envFrom/secretRef/name",
            "initContainers/envFrom/secretRef/name",
            "imagePullSecrets/name",
            "volumes/projected/sources/secret/name",
        ],
        pod_kinds: CONFIGURED_PODS,
        ..referent(
            "",
            "Secret",
            &[
                field("", "Ingress", "spec/tls/secretName"),
                field(
                    "",
                    "Ingress",
                    "metadata/annotations/ingress.kubernetes.io\\/auth-secret",
                ),
                field(
                    "",
                    "Ingress",
                    "metadata/annotations/nginx.ingress.kubernetes.io\\/auth-secret",
                ),
                field(
                    "",
                    "Ingress",
                    "metadata/annotations/nginx.ingress.kubernetes.io\\/auth-tls-secret",
                ),
                field("", "ServiceAccount", "imagePullSecrets/name"),
                field("", "StorageClass", "parameters/secretName"),
                field("", "StorageClass", "parameters/adminSecretName"),
                field("", "StorageClass", "parameters/userSecretName"),
                field("", "StorageClass", "parameters/secretRef"),
                field("", "Role", "rules/resourceNames"),
                field("", "ClusterRole", "rules/resourceNames"),
                field(
                    "serving.knative.dev",
                    "Service",
                    "spec/template/spec/containers/env/valueFrom/secretKeyRef/name",
                ),
                field("", "PersistentVolume", "spec/azureFile/secretName"),
            ],
        )
    },
    referent(
        "",
        "Service",
        &[
            field("apps", "StatefulSet", "spec/serviceName"),
            field("", "Ingress", "spec/rules/http/paths/backend/serviceName"),
            field("", "Ingress", "spec/backend/serviceName"),
            field("", "Ingress", "spec/rules/http/paths/backend/service/name"),
            field("", "Ingress", "spec/defaultBackend/service/name"),
            field("apiregistration.k8s.io", "APIService", "spec/service/name"),
            field(
                ADMISSION,
                "ValidatingWebhookConfiguration",
                "webhooks/clientConfig/service",
            ),
            field(
                ADMISSION,
                "MutatingWebhookConfiguration",
                "webhooks/clientConfig/service",
            ),
        ],
    ),
    referent(RBAC, "Role", &[field(RBAC, "RoleBinding", "roleRef/name")]),
    referent(
        RBAC,
        "ClusterRole",
        &[
            field(RBAC, "RoleBinding", "roleRef/name"),
            field(RBAC, "ClusterRoleBinding", "roleRef/name"),
        ],
    ),
    Referent {
        pod_fields: &["serviceAccountName"],
        pod_kinds: OTHER_PODS,
        ..referent(
            "",
            "ServiceAccount",
            &[
                field(RBAC, "RoleBinding", "subjects"),
                field(RBAC, "ClusterRoleBinding", "subjects"),
            ],
        )
    },
    Referent {
        pod_fields: &["volumes/persistentVolumeClaim/claimName"],
        pod_kinds: OTHER_PODS,
        ..referent("", "PersistentVolumeClaim", &[])
    },
    referent(
        "",
        "PersistentVolume",
        &[
            field("", "PersistentVolumeClaim", "spec/volumeName"),
            field("", "ClusterRole", "rules/resourceNames"),
        ],
    ),
    referent(
        "storage.k8s.io",
        "StorageClass",
        &[
            field("", "PersistentVolume", "spec/storageClassName"),
            field("", "PersistentVolumeClaim", "spec/storageClassName"),
            field(
                "",
                "StatefulSet",
                "spec/volumeClaimTemplates/spec/storageClassName",
            ),
        ],
    ),
    Referent {
        pod_fields: &["priorityClassName"],
        pod_kinds: OTHER_PODS,
        ..referent("scheduling.k8s.io", "PriorityClass", &[])
    },
    referent(
        ADMISSION,
        "ValidatingAdmissionPolicy",
        &[field(
            ADMISSION,
            "ValidatingAdmissionPolicyBinding",
            "spec/policyName",
        )],
    ),
];
