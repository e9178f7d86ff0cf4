apiVersion: v1
kind: PodTemplate
metadata:
  name: a
  labels: &labels {app: web}
template:
  metadata: {labels: *labels}
  spec:
    containers:
      - name: a
        image: a
        args: ["on", "1"]
    volumes:
      - {name: v, secret: {secretName: s, defaultMode: 0644}}
