apiVersion: builtin
kind: ReplacementTransformer
metadata:
  name: certificate-names
replacements:
  - source: {kind: StatefulSet, name: ticketing, fieldPath: metadata.namespace}
    targets:
      # *.ticketing-peers.NAMESPACE.svc
      - select: {kind: Certificate, name: ticketing-peer}
        fieldPaths: [spec.dnsNames.0]
        options: {delimiter: ., index: 2}
      - select: {kind: Certificate, name: ticketing}
        fieldPaths: [spec.dnsNames.0]
        options: {delimiter: ., index: 2}
      # ticketing.NAMESPACE.svc
      - select: {kind: Certificate, name: ticketing}
        fieldPaths: [spec.dnsNames.1]
        options: {delimiter: ., index: 1}
