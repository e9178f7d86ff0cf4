# Argo CD's controller in one pod with its repository server, Redis and a Git server. It watches every kind of the cluster.
apiVersion: v1
kind: ServiceAccount
metadata: {name: argocd}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: argocd}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: argocd, namespace: argocd}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: argocd-cm, labels: {app.kubernetes.io/part-of: argocd}}
---
apiVersion: v1
kind: Secret
metadata: {name: argocd-secret, labels: {app.kubernetes.io/part-of: argocd}}
stringData: {server.secretkey: only-for-this-test}
---
apiVersion: argoproj.io/v1alpha1
kind: AppProject
metadata: {name: default}
spec: {sourceRepos: ["*"], destinations: [{server: "*", namespace: argocd}]}
---
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: shop}
spec:
  project: default
  source: {repoURL: "git://127.0.0.1/shop", targetRevision: main, path: .}
  destination: {server: "https://kubernetes.default.svc", namespace: argocd}
  syncPolicy: {automated: {prune: true, selfHeal: true}}
---
apiVersion: v1
kind: Pod
metadata: {name: argocd}
spec:
  serviceAccountName: argocd
  terminationGracePeriodSeconds: 2
  containers:
    - name: git
      image: test.local/programs:1
      command: [sh, -c, "git init --initial-branch main /srv/shop && exec git daemon --export-all --base-path=/srv"]
      readinessProbe: {tcpSocket: {port: 9418}, periodSeconds: 2}
    - name: redis
      image: test.local/programs:1
      command: [redis-server, --save, ""]
    - name: repo-server
      image: test.local/programs:1
      command: [argocd]
      env:
        - {name: ARGOCD_BINARY_NAME, value: argocd-repo-server}
        - {name: ARGOCD_GPG_ENABLED, value: "false"}
        - {name: REDIS_SERVER, value: "127.0.0.1:6379"}
      readinessProbe: {tcpSocket: {port: 8081}, periodSeconds: 2}
    - name: controller
      image: test.local/programs:1
      command: [argocd, --repo-server, "127.0.0.1:8081"]
      env:
        - {name: ARGOCD_BINARY_NAME, value: argocd-application-controller}
        - {name: REDIS_SERVER, value: "127.0.0.1:6379"}
      readinessProbe: {tcpSocket: {port: 8082}, periodSeconds: 2}
