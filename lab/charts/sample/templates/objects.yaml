apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data: {{- toYaml .Values.data | nindent 2 }}
{{- if .Values.neverReady }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  # The lab has no load balancer, so Helm waits for an address until it times out.
  type: LoadBalancer
  ports: [{ port: 80 }]
{{- end }}
