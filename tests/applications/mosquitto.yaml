# An MQTT broker with an address on the LAN. It keeps retained messages in a claim.
apiVersion: v1
kind: ConfigMap
metadata: {name: broker}
data:
  mosquitto.conf: |
    listener 1883
    allow_anonymous true
    persistence true
    persistence_location /data/
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: broker}
spec:
  serviceName: broker
  selector: {matchLabels: {app: broker}}
  template:
    metadata: {labels: {app: broker}}
    spec:
      securityContext: {runAsUser: 1883, fsGroup: 1883}
      containers:
        - name: mosquitto
          image: test.local/programs:1
          command: [mosquitto, -c, /settings/mosquitto.conf]
          readinessProbe: {tcpSocket: {port: 1883}, periodSeconds: 2}
          volumeMounts: [{name: data, mountPath: /data}, {name: settings, mountPath: /settings}]
      volumes: [{name: settings, configMap: {name: broker}}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: broker}
spec: {type: LoadBalancer, externalTrafficPolicy: Local, selector: {app: broker}, ports: [{port: 1883}]}
