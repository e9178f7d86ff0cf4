apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: sites.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: sites, kind: Site, shortNames: [st], categories: [all]}
  versions:
    - name: v1
      served: true
      storage: true
      additionalPrinterColumns:
        - {name: App, type: string, jsonPath: '.metadata.labels.app\.kubernetes\.io/name'}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Port, type: integer, jsonPath: ".spec.ports[-1:].port", priority: 1}
        - {name: Share, type: number, jsonPath: ".spec['share']"}
        - {name: Since, type: date, jsonPath: .spec.since}
        - {name: Names, type: string, jsonPath: ".spec..name"}
      selectableFields: [{jsonPath: .spec.host}, {jsonPath: .spec.replicas}]
      subresources:
        status: {}
        scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas, labelSelectorPath: .status.selector}
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              required: [host]
              x-kubernetes-validations:
                - {rule: "self.replicas * 2 <= 100", messageExpression: "'%s has too many'.format([self.host])", fieldPath: .replicas}
                - {rule: "self.host.lowerAscii().split('.')[0].substring(1) != 'x'", message: reserved, reason: FieldValueForbidden}
                - {rule: "self.since + self.timeout > timestamp('2000-01-01T00:00:00Z')"}
                - {rule: "self.ports.all(p, p.port > 0) && cidr(self.network).containsIP('192.0.2.1')"}
              properties:
                host:
                  type: string
                  maxLength: 253
                  pattern: '^[a-z0-9.]+$'
                  x-kubernetes-validations: [{rule: "!oldSelf.hasValue() || self == oldSelf.value()", optionalOldSelf: true}]
                replicas: {type: integer, format: int32, minimum: 0, default: 1}
                share: {type: number, maximum: 1, exclusiveMaximum: true, multipleOf: 0.25}
                since: {type: string, format: date-time}
                timeout: {type: string, format: duration, default: 1m30s}
                network: {type: string, format: cidr, maxLength: 50}
                contact: {type: string, format: email}
                link: {type: string, format: uri}
                key: {type: string, format: byte, nullable: true}
                tier: {type: string, enum: [free, paid], default: free}
                size:
                  x-kubernetes-int-or-string: true
                  anyOf: [{type: integer}, {type: string}]
                tags: {type: array, x-kubernetes-list-type: set, maxItems: 10, items: {type: string, minLength: 1}}
                limits: {type: object, maxProperties: 10, additionalProperties: {type: integer}}
                ports:
                  type: array
                  maxItems: 10
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [port, protocol]
                  items:
                    type: object
                    required: [port]
                    oneOf: [{required: [name]}, {not: {required: [name]}}]
                    properties: {name: {type: string}, port: {type: integer}, protocol: {type: string, default: TCP}}
                template:
                  type: object
                  x-kubernetes-embedded-resource: true
                  x-kubernetes-preserve-unknown-fields: true
                  default: {apiVersion: v1, kind: ConfigMap, metadata: {name: a}}
            status:
              type: object
              properties:
                replicas: {type: integer}
                selector: {type: string}
                conditions: {type: array, items: {type: object, properties: {type: {type: string}, status: {type: string}}}}
    - name: v1beta1
      served: true
      storage: false
      deprecated: true
      deprecationWarning: use v1
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: example.com/v1
kind: Site
metadata: {name: a, labels: {app.kubernetes.io/name: shop}}
spec:
  host: www.example.com
  replicas: 2
  share: 0.5
  since: "2025-01-01T00:00:00Z"
  timeout: 5s
  network: 192.0.2.0/24
  contact: ada@example.com
  link: "https://example.com:8443/a?b=c#d"
  key: YQ==
  size: 50%
  tags: [a, b]
  limits: {a: 1}
  ports: [{name: http, port: 80}, {port: 53, protocol: UDP}]
  template: {apiVersion: v1, kind: ConfigMap, metadata: {name: b, labels: {a: b}}, data: {a: b}}
status: {replicas: 2, selector: app=shop, conditions: [{type: Ready, status: "True"}]}
