# ticketing-N.NAMESPACE.svc. These names are found by a pattern, because an overlay may have its own list.
# Kustomize fails if a pattern matches nothing, so the list gets a placeholder for that step.
apiVersion: builtin
kind: PatchTransformer
metadata:
  name: add-placeholder
target: {kind: Certificate, name: ticketing}
patch: "- {op: add, path: /spec/dnsNames/0, value: ticketing-0.ticketing.svc}"
---
apiVersion: builtin
kind: ReplacementTransformer
metadata:
  name: pod-service-names
replacements:
  - source: {kind: StatefulSet, name: ticketing, fieldPath: metadata.namespace}
    targets:
      - select: {kind: Certificate, name: ticketing}
        fieldPaths: ['spec.dnsNames.[=^ticketing-\d.ticketing.svc$]']
        options: {delimiter: ., index: 1}
---
apiVersion: builtin
kind: PatchTransformer
metadata:
  name: remove-placeholder
target: {kind: Certificate, name: ticketing}
patch: "- {op: remove, path: /spec/dnsNames/0}"
