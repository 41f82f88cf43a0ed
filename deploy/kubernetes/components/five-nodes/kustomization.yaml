# Five nodes instead of three. In a running cluster, follow "Growing and shrinking" in ../../README.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - pod-services.yaml
# An overlay need not set a namespace, and that of its base does not apply to a component's resources.
replacements:
  - source: {kind: StatefulSet, name: ticketing, fieldPath: metadata.namespace}
    targets:
      - select: {kind: Service, name: ticketing-3}
        fieldPaths: [metadata.namespace]
        options: {create: true}
      - select: {kind: Service, name: ticketing-4}
        fieldPaths: [metadata.namespace]
        options: {create: true}
patches:
  - target: {kind: StatefulSet, name: ticketing}
    patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: ticketing
      spec:
        replicas: 5
        template:
          spec:
            containers:
              - name: ticketing
                env:
                  # Patched variables move to the front, and each can refer only to earlier ones.
                  - name: POD_NAMESPACE
                  - name: CLUSTER_PEERS
                    value: "ticketing-0.ticketing-peers.$(POD_NAMESPACE).svc:5225,\
                      ticketing-1.ticketing-peers.$(POD_NAMESPACE).svc:5225,\
                      ticketing-2.ticketing-peers.$(POD_NAMESPACE).svc:5225,\
                      ticketing-3.ticketing-peers.$(POD_NAMESPACE).svc:5225,\
                      ticketing-4.ticketing-peers.$(POD_NAMESPACE).svc:5225"
