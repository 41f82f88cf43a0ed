# An authority that signs for the nodes alone. It keeps its key when it is renewed, so that nodes
# with the old and the new certificate trust each other.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ticketing-peer-ca
spec:
  isCA: true
  commonName: ticketing-peer-ca
  secretName: ticketing-peer-ca
  duration: 87600h
  renewBefore: 8760h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Never
  issuerRef:
    name: ticketing-self-signed
    kind: Issuer
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: ticketing-peer-ca
spec:
  ca:
    secretName: ticketing-peer-ca
---
# The pods of a set mount the same secrets, so one certificate covers them all, however many there are.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ticketing-peer
spec:
  secretName: ticketing-peer-tls
  duration: 2160h
  renewBefore: 720h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  usages: [server auth, client auth, digital signature]
  dnsNames:
    - "*.ticketing-peers.ticketing.svc"
  issuerRef:
    name: ticketing-peer-ca
    kind: Issuer
