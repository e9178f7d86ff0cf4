apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sites.coracle.dev
spec:
  group: coracle.dev
  scope: Cluster
  names: {kind: Site, listKind: SiteList, plural: sites, singular: site}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    selectableFields:
    - jsonPath: .spec.approval
    - jsonPath: .status.report.verdict
    additionalPrinterColumns:
    - {name: Approval, type: string, jsonPath: .spec.approval}
    - {name: Link, type: string, jsonPath: '.status.conditions[?(@.status=="True")].type'}
    - {name: Reported, type: string, jsonPath: .status.report.verdict}
    - {name: Problems, type: integer, jsonPath: .status.report.urgentCount}
    - {name: Release, type: integer, jsonPath: .status.report.release.running.number}
    - {name: Version, type: string, jsonPath: '.status.report.versions[0]'}
    - {name: Silent-For, type: date, jsonPath: '.status.conditions[?(@.type=="Silent")].lastHeartbeatTime'}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    - {name: Access, type: string, priority: 1, jsonPath: .status.access}
    - {name: Ready, type: integer, priority: 1, jsonPath: .status.report.readyNodes}
    - {name: Nodes, type: integer, priority: 1, jsonPath: .status.report.nodes}
    - {name: First-Problem, type: string, priority: 1, jsonPath: '.status.report.problems[0].title'}
    schema:
      openAPIV3Schema:
        type: object
        description: A cluster that reports to this hub. The site itself never sets its labels or its spec.
        required: [spec]
        properties:
          metadata:
            type: object
            properties:
              name: {type: string, maxLength: 63, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'}
          spec:
            type: object
            description: Which cluster this is, and whether the hub lets it in.
            required: [key, approval]
            properties:
              key:
                type: string
                description: Fingerprint of the site's public key. It cannot be changed.
                maxLength: 52
                pattern: '^[a-z2-7]{52}$'
                x-kubernetes-validations:
                - {rule: self == oldSelf, message: a cluster with another key is another Site}
              approval:
                type: string
                description: Only an approved site reports, gets releases and can be reached.
                enum: [Pending, Restored, Approved, Revoked]
          # Unknown fields stay, because a hub's servers may have different versions.
          status:
            type: object
            description: What the hub knows of the site. It is written only when it changes.
            x-kubernetes-preserve-unknown-fields: true
            properties:
              access:
                type: string
                description: The most that the site lets the hub's users do (none, view or admin).
              hubKey:
                type: string
                description: Fingerprint of the hub's key that the site trusts.
              clockSkewSeconds:
                type: integer
                description: How far the site's clock is ahead of the hub's, from five minutes on.
              conditions:
                type: array
                description: Silent and Cloned, while they are true.
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type: {type: string, description: Silent or Cloned.}
                    status: {type: string, description: Always True.}
                    reason: {type: string, description: Reason as one word.}
                    message: {type: string, description: Reason as a sentence.}
                    lastTransitionTime: {type: string, description: When the condition began.}
                    lastHeartbeatTime: {type: string, description: The last contact with a silent site.}
              report:
                type: object
                description: The site's last report about itself. That of a silent site is out of date.
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  verdict: {type: string, description: 'Well, Unwell or Unknown.'}
                  urgentCount: {type: integer, description: Problems for which somebody must act.}
                  watchCount: {type: integer, description: All other problems.}
                  nodes: {type: integer, description: Number of nodes.}
                  readyNodes: {type: integer, description: Number of nodes that are ready.}
                  versions: {type: array, items: {type: string}, description: Versions of Coracle on the nodes.}
                  sealingKey: {type: string, description: Public key for Secrets in releases.}
                  problems:
                    type: array
                    description: The first few problems, with the urgent ones first.
                    items: {type: object, x-kubernetes-preserve-unknown-fields: true}
                  release:
                    type: object
                    description: The releases that are running, on trial (trying) and rolled back (undone).
                    x-kubernetes-preserve-unknown-fields: true
