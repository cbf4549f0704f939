# cert-manager, a company's RSA root, and the mesh's intermediate CA as docs/guides/issuer.md has it.
apiVersion: v1
kind: ServiceAccount
metadata: {name: cert-manager}
---
# All permissions, in this namespace only.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: cert-manager}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: cert-manager, namespace: meshgate-system}]
---
apiVersion: v1
kind: Pod
metadata: {name: cert-manager}
spec:
  serviceAccountName: cert-manager
  terminationGracePeriodSeconds: 1
  containers:
  - name: cert-manager
    image: meshgate-lab.test/cert-manager:1
    imagePullPolicy: Never
    args: [meshgate-system, no-solver]
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: self-signed}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: company-root}
spec:
  isCA: true
  commonName: Company root
  duration: 87600h
  secretName: company-root
  issuerRef: {name: self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: company}
spec: {ca: {secretName: company-root}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: meshgate-issuer}
spec:
  isCA: true
  commonName: meshgate
  # Shorter than a node's certificate, which is therefore capped.
  duration: 12h
  secretName: meshgate-issuer
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: company}
