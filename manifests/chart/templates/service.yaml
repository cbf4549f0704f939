{{- /* manifests/base/service.yaml gives the reasons for these fields. */ -}}
apiVersion: v1
kind: Service
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.metadata" . | nindent 2 }}
    app.kubernetes.io/name: meshgate-reconciler
spec:
  selector:
    app.kubernetes.io/name: meshgate-reconciler
  publishNotReadyAddresses: true
  ports:
  - name: join
    port: 15445
    targetPort: join
