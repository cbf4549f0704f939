{{- /* manifests/base/service.yaml gives the reasons for these fields. */ -}}
apiVersion: v1
kind: Service
metadata:
  name: meshgate-reconciler
  {{- include "meshgate.componentMetadata" (dict "root" . "name" "meshgate-reconciler") | nindent 2 }}
spec:
  selector:
    app.kubernetes.io/name: meshgate-reconciler
  publishNotReadyAddresses: true
  ports:
  - name: join
    port: {{ (include "meshgate.ports" . | fromYaml).join }}
    targetPort: join
