%YAML 1.1
---
apiVersion: example.com/v1
kind: Note
metadata: {name: a}
base: &base {yes: no, octal: 0o17, hex: 0x1F, float: -1.5e3, none: ~, time: 2025-01-01}
merged:
  <<: *base
  ? key
  : !!str 1
texts:
  - "é\u20ac\U0001F600\n"
  - 'it''s'
  - !!binary YQ==
  - |+
    kept
  - >2-
     folded # no comment
