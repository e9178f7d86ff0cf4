# Prometheus with the usual three jobs: API servers, kubelets and their containers.
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
  - {apiGroups: [""], resources: [endpoints, nodes, nodes/metrics, pods, services], verbs: [get, list, watch]}
  - {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: prometheus}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  prometheus.yaml: |
    global: {scrape_interval: 5s}
    scrape_configs:
      - job_name: kubelet
        scheme: https
        kubernetes_sd_configs: [{role: node}]
        authorization: &token {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
        tls_config: &authority {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      - job_name: cadvisor
        scheme: https
        metrics_path: /metrics/cadvisor
        kubernetes_sd_configs: [{role: node}]
        authorization: *token
        tls_config: *authority
      - job_name: apiserver
        scheme: https
        kubernetes_sd_configs: [{role: endpoints, namespaces: {names: [default]}}]
        authorization: *token
        tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt, server_name: kubernetes}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      containers:
        - name: prometheus
          image: test.local/programs:1
          command: [prometheus, --config.file=/settings/prometheus.yaml, --storage.tsdb.path=/data]
          resources: {limits: {cpu: "1", memory: 512Mi}}
          readinessProbe: {httpGet: {path: /-/ready, port: 9090}, periodSeconds: 2}
          volumeMounts: [{name: data, mountPath: /data}, {name: settings, mountPath: /settings}]
      volumes: [{name: settings, configMap: {name: prometheus}}, {name: data, persistentVolumeClaim: {claimName: data}}]
