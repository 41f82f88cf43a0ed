# An authority of the service's own. Where there is one already, remove the second and third and
# name its issuer in the last. Clients trust `ca.crt` of the secret ticketing-tls.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: ticketing-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ticketing-ca
spec:
  isCA: true
  commonName: ticketing-ca
  secretName: ticketing-ca
  duration: 87600h
  renewBefore: 8760h
  privateKey:
    algorithm: ECDSA
    size: 256
    # With a new key, a renewal would lock out every client that has a copy of the old `ca.crt`.
    rotationPolicy: Never
  issuerRef:
    name: ticketing-self-signed
    kind: Issuer
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: ticketing-ca
spec:
  ca:
    secretName: ticketing-ca
---
# The nodes take a renewed certificate over while they run.
# It names seven pods, so that growing needs no new one. A wildcard would cover unrelated services too.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ticketing
spec:
  secretName: ticketing-tls
  duration: 2160h
  renewBefore: 720h
  privateKey:
    algorithm: ECDSA
    size: 256
    rotationPolicy: Always
  usages: [server auth, digital signature]
  dnsNames:
    - "*.ticketing-peers.ticketing.svc"
    - ticketing.ticketing.svc
    - ticketing-0.ticketing.svc
    - ticketing-1.ticketing.svc
    - ticketing-2.ticketing.svc
    - ticketing-3.ticketing.svc
    - ticketing-4.ticketing.svc
    - ticketing-5.ticketing.svc
    - ticketing-6.ticketing.svc
  issuerRef:
    name: ticketing-ca
    kind: Issuer
