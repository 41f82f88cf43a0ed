# The stable names ticketing-N.ticketing-peers. A node must be found before it is ready: it becomes
# ready only once it has found the others.
apiVersion: v1
kind: Service
metadata:
  name: ticketing-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ticketing
  ports:
    - name: client
      port: 5225
      targetPort: client
    - name: peer
      port: 6225
      targetPort: peer
    - name: admin
      port: 7225
      targetPort: admin
---
# One name for clients that take one. It leads to any ready node, which names the leader.
# Holders that renew a lease need pod-services.yaml instead. Any node serves the HTTP API. Its port is
# not called `http`, because a service mesh would then reject TLS on it.
apiVersion: v1
kind: Service
metadata:
  name: ticketing
spec:
  selector:
    app.kubernetes.io/name: ticketing
  ports:
    - name: client
      port: 5225
      targetPort: client
    - name: api
      port: 8225
      targetPort: api
