# The addresses for clients. A service keeps its IP address when its pod is replaced, so no DNS cache
# is ever out of date. It includes an unready pod, because a node can lead before its next probe.
apiVersion: v1
kind: Service
metadata:
  name: ticketing-0
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: ticketing-0
  ports:
    - {name: client, port: 5225, targetPort: client}
    - {name: api, port: 8225, targetPort: api}
---
apiVersion: v1
kind: Service
metadata:
  name: ticketing-1
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: ticketing-1
  ports:
    - {name: client, port: 5225, targetPort: client}
    - {name: api, port: 8225, targetPort: api}
---
apiVersion: v1
kind: Service
metadata:
  name: ticketing-2
spec:
  publishNotReadyAddresses: true
  selector:
    statefulset.kubernetes.io/pod-name: ticketing-2
  ports:
    - {name: client, port: 5225, targetPort: client}
    - {name: api, port: 8225, targetPort: api}
