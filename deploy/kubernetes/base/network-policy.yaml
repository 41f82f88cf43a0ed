# Clients may come from anywhere in the cluster (they need the token), peers only from peers, and
# the admin port is for the probes of the machine that a pod runs on, which no policy can shut out.
# Outwards a node reaches its peers and the name service. A command in its pod also reaches their
# client ports, because any of them may lead.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ticketing
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ticketing
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - namespaceSelector: {}
      ports:
        - port: client
          protocol: TCP
        - port: api
          protocol: TCP
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: ticketing
      ports:
        - port: peer
          protocol: TCP
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: ticketing
      ports:
        - port: peer
          protocol: TCP
        - port: client
          protocol: TCP
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
