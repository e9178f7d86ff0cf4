# The pod of rows.py. databases.sh replaces the words in capitals.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: KIND}
spec:
  selector: {matchLabels: {app: KIND}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: CLASS, accessModes: [ReadWriteOnce], resources: {requests: {storage: 300Mi}}}
  template:
    metadata: {labels: {app: KIND}}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: USER}
      volumes: [{name: notes, hostPath: {path: NOTES}}]
      containers:
        - name: main
          image: test.local/programs:1
          command: [python3, /notes/rows.py, KIND, $(NODE)]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          volumeMounts: [{name: data, mountPath: /data}, {name: notes, mountPath: /notes}]
