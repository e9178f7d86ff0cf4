# Kinds that are answered and never stored.
apiVersion: authentication.k8s.io/v1
kind: SelfSubjectReview
metadata: {}
---
apiVersion: authentication.k8s.io/v1
kind: TokenReview
spec: {token: eyJhbGciOiJFUzI1NiJ9.e30.AAAA, audiences: [a]}
---
apiVersion: authentication.k8s.io/v1
kind: TokenRequest
spec: {audiences: [a], expirationSeconds: 3600, boundObjectRef: {apiVersion: v1, kind: Pod, name: running}}
---
apiVersion: authorization.k8s.io/v1
kind: SubjectAccessReview
spec: {user: "system:node:board", groups: ["system:nodes", readers], resourceAttributes: {namespace: demo, verb: get, resource: secrets, name: password}}
---
apiVersion: authorization.k8s.io/v1
kind: LocalSubjectAccessReview
metadata: {namespace: demo}
spec: {user: ada, resourceAttributes: {namespace: demo, verb: list, group: apps, resource: deployments, labelSelector: {rawSelector: "app in (web)"}}}
---
apiVersion: authorization.k8s.io/v1
kind: SelfSubjectAccessReview
spec: {nonResourceAttributes: {verb: get, path: /healthz/ping}}
---
apiVersion: authorization.k8s.io/v1
kind: SelfSubjectRulesReview
spec: {namespace: demo}
---
apiVersion: v1
kind: Binding
metadata: {name: choosy, namespace: demo}
target: {kind: Node, name: board}
---
apiVersion: policy/v1
kind: Eviction
metadata: {name: running, namespace: demo}
deleteOptions: {gracePeriodSeconds: 5, dryRun: [All]}
---
apiVersion: autoscaling/v1
kind: Scale
metadata: {name: web, namespace: demo}
spec: {replicas: 3}
