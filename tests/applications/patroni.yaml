# PostgreSQL on three nodes. Patroni elects the primary through the API, and points the Service `primary` at it.
apiVersion: v1
kind: ServiceAccount
metadata: {name: postgres}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: postgres}
rules:
  - {apiGroups: [""], resources: [endpoints], verbs: [create, get, list, patch, update, watch]}
  - {apiGroups: [""], resources: [pods], verbs: [get, list, patch, watch]}
  - {apiGroups: [""], resources: [services], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: postgres}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: postgres}
subjects: [{kind: ServiceAccount, name: postgres}]
---
apiVersion: v1
kind: Service
metadata: {name: primary}
spec: {ports: [{name: postgresql, port: 5432}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: postgres}
data:
  patroni.yaml: |
    scope: primary
    kubernetes:
      namespace: patroni
      labels: {app: postgres}
      use_endpoints: true
      bypass_api_service: false
      ports: [{name: postgresql, port: 5432}]
    bootstrap:
      dcs:
        ttl: 20
        loop_wait: 2
        retry_timeout: 8
        synchronous_mode: true
        postgresql: {use_pg_rewind: true, parameters: {jit: "off", shared_buffers: 16MB}}
      initdb: [data-checksums]
    restapi: {listen: "0.0.0.0:8008"}
    postgresql:
      listen: "0.0.0.0:5432"
      data_dir: /data/postgres
      pgpass: /tmp/pgpass
      parameters: {unix_socket_directories: /tmp}
      pg_hba: [local all all trust, host all all all trust, host replication all all trust]
      authentication: {superuser: {username: postgres}, replication: {username: standby}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  replicas: 3
  serviceName: postgres
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres, cluster-name: primary}}
    spec:
      serviceAccountName: postgres
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {labelSelector: {matchLabels: {app: postgres}}, topologyKey: kubernetes.io/hostname}
      securityContext: {runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534, fsGroupChangePolicy: OnRootMismatch}
      containers:
        - name: patroni
          image: test.local/programs:1
          command: [patroni, /settings/patroni.yaml]
          env:
            - {name: PATRONI_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PATRONI_KUBERNETES_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: PATRONI_POSTGRESQL_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):5432"}
            - {name: PATRONI_RESTAPI_CONNECT_ADDRESS, value: "$(PATRONI_KUBERNETES_POD_IP):8008"}
          readinessProbe: {httpGet: {path: /readiness, port: 8008}, periodSeconds: 2}
          volumeMounts: [{name: data, mountPath: /data}, {name: settings, mountPath: /settings}]
      volumes: [{name: settings, configMap: {name: postgres}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - {name: client, image: test.local/programs:1, command: [sleep, infinity], env: [{name: PGCONNECT_TIMEOUT, value: "2"}]}
