# A shop with three tiers: web pages, orders and a database.
# The tiers find each other's ready addresses through the API. A `kubectl proxy` sidecar handles TLS and the service account.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shop
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: finds-services
rules:
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shop-finds-services
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: finds-services
subjects:
- kind: ServiceAccount
  name: shop
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: settings
data:
  GREETING: Welcome aboard
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: programs
data:
  # The ready addresses of a Service.
  find: |
    #!/bin/sh
    namespace=$(cat /var/run/secrets/kubernetes.io/serviceaccount/namespace)
    slices=http://127.0.0.1:8001/apis/discovery.k8s.io/v1/namespaces/$namespace/endpointslices
    wget -q -O - "$slices?labelSelector=kubernetes.io/service-name=$1" |
      tr '{' '\n' |
      awk -F '"' '/"addresses":/ { address = $4 } /"ready":true/ { print address }'
  front: |
    #!/bin/sh
    printf 'Content-Type: text/plain\r\n\r\n'
    backend=$(/programs/find backend | head -n 1)
    echo "$GREETING, release $RELEASE on $(cat /etc/mark)"
    wget -q -O - "http://$backend:8080/cgi-bin/orders?$QUERY_STRING"
  backend: |
    #!/bin/sh
    printf 'Content-Type: text/plain\r\n\r\n'
    database=$(/programs/find database | head -n 1)
    wget -q -O - "http://shop:$PASSWORD@$database:8080/cgi-bin/table?$QUERY_STRING"
  # Stores each order once and lists all orders.
  database: |
    #!/bin/sh
    printf 'Content-Type: text/plain\r\n\r\n'
    if ! grep -qx "$QUERY_STRING" /data/orders; then echo "$QUERY_STRING" >> /data/orders; fi
    cat /data/orders
---
apiVersion: v1
kind: Secret
metadata:
  name: database
type: Opaque
stringData:
  password: barnacle
---
apiVersion: v1
kind: Service
metadata:
  name: database
spec:
  clusterIP: None
  selector: {app: shop, tier: database}
  ports:
  - {name: http, port: 8080}
---
apiVersion: v1
kind: Service
metadata:
  name: backend
spec:
  selector: {app: shop, tier: backend}
  ports:
  - {name: http, port: 80, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: front
spec:
  selector: {app: shop, tier: front}
  ports:
  - {name: http, port: 80, targetPort: http}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: database
  labels: {app: shop, tier: database}
spec:
  serviceName: database
  replicas: 1
  selector:
    matchLabels: {app: shop, tier: database}
  template:
    metadata:
      labels: {app: shop, tier: database}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      containers:
      - name: database
        image: test.local/busybox:1
        command:
        - sh
        - -c
        - |
          touch /data/orders
          mkdir -p /tmp/www/cgi-bin
          ln -s /programs/database /tmp/www/cgi-bin/table
          echo "/cgi-bin:shop:$PASSWORD" > /tmp/httpd.conf
          exec httpd -f -p 8080 -h /tmp/www -c /tmp/httpd.conf
        env:
        - name: PASSWORD
          valueFrom:
            secretKeyRef: {name: database, key: password}
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          tcpSocket: {port: http}
          periodSeconds: 1
        resources:
          requests: {cpu: 50m, memory: 16Mi}
          limits: {memory: 64Mi}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: programs, mountPath: /programs}
      volumes:
      - name: programs
        configMap: {name: programs, defaultMode: 0555}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 64Mi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: backend
  labels: {app: shop, tier: backend}
spec:
  replicas: 2
  selector:
    matchLabels: {app: shop, tier: backend}
  template:
    metadata:
      labels: {app: shop, tier: backend}
    spec:
      serviceAccountName: shop
      terminationGracePeriodSeconds: 1
      initContainers:
      - name: api
        image: test.local/busybox:1
        command: [/kubectl, proxy, --port=8001]
        restartPolicy: Always
        startupProbe:
          exec: {command: [nc, 127.0.0.1, "8001", -e, "true"]}
          periodSeconds: 1
          failureThreshold: 60
        volumeMounts:
        - {name: kubectl, mountPath: /kubectl, readOnly: true}
      - name: awaits-the-database
        image: test.local/busybox:1
        command: [sh, -c, 'until [ -n "$(/programs/find database)" ]; do sleep 0.2; done']
        volumeMounts:
        - {name: programs, mountPath: /programs}
      containers:
      - name: backend
        image: test.local/busybox:1
        command:
        - sh
        - -c
        - |
          mkdir -p /tmp/www/cgi-bin
          ln -s /programs/backend /tmp/www/cgi-bin/orders
          echo ready > /tmp/www/index.html
          exec httpd -f -p 8080 -h /tmp/www
        env:
        - name: PASSWORD
          valueFrom:
            secretKeyRef: {name: database, key: password}
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /, port: http}
          periodSeconds: 1
        resources:
          requests: {cpu: 50m, memory: 16Mi}
          limits: {memory: 64Mi}
        volumeMounts:
        - {name: programs, mountPath: /programs}
      volumes:
      - name: programs
        configMap: {name: programs, defaultMode: 0555}
      - name: kubectl
        hostPath: {path: $KUBECTL, type: File}
---
# No replicas here: the autoscaler sets them.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: front
  labels: {app: shop, tier: front}
spec:
  selector:
    matchLabels: {app: shop, tier: front}
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels: {app: shop, tier: front}
    spec:
      serviceAccountName: shop
      terminationGracePeriodSeconds: 1
      initContainers:
      - name: api
        image: test.local/busybox:1
        command: [/kubectl, proxy, --port=8001]
        restartPolicy: Always
        startupProbe:
          exec: {command: [nc, 127.0.0.1, "8001", -e, "true"]}
          periodSeconds: 1
          failureThreshold: 60
        volumeMounts:
        - {name: kubectl, mountPath: /kubectl, readOnly: true}
      containers:
      - name: front
        image: test.local/busybox:1
        command:
        - sh
        - -c
        - |
          mkdir -p /tmp/www/cgi-bin
          ln -s /programs/front /tmp/www/cgi-bin/shop
          echo ready > /tmp/www/index.html
          exec httpd -f -p 8080 -h /tmp/www
        envFrom:
        - configMapRef: {name: settings}
        env:
        - {name: RELEASE, value: "1"}
        ports:
        - {name: http, containerPort: 8080}
        readinessProbe:
          httpGet: {path: /, port: http}
          periodSeconds: 1
        livenessProbe:
          httpGet: {path: /, port: http}
          timeoutSeconds: 10
          failureThreshold: 6
        resources:
          requests: {cpu: 200m, memory: 16Mi}
          limits: {memory: 64Mi}
        volumeMounts:
        - {name: programs, mountPath: /programs}
      volumes:
      - name: programs
        configMap: {name: programs, defaultMode: 0555}
      - name: kubectl
        hostPath: {path: $KUBECTL, type: File}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: front
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: front}
  minReplicas: 2
  maxReplicas: 3
  metrics:
  - type: Resource
    resource:
      name: cpu
      target: {type: Utilization, averageUtilization: 80}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: front
spec:
  minAvailable: 1
  selector:
    matchLabels: {app: shop, tier: front}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
spec:
  rules:
  - host: shop.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: front
            port: {name: http}
