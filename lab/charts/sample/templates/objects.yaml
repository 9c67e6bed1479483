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
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ .Release.Name }}
spec:
  selector: { matchLabels: { app: sample } }
  template:
    metadata: { labels: { app: sample } }
    spec:
      tolerations: [{ operator: Exists }]
      containers:
        - name: agent
          image: registry.example/agent
          # Talos starts no such container.
          securityContext: { capabilities: { add: [SYS_MODULE] } }
{{- end }}
