{{- with .Values.podDisruptionBudget }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "coredns.fullname" $ }}
  namespace: {{ $.Release.Namespace }}
spec:
  {{- if not .selector }}
  selector:
    matchLabels: {{- include "coredns.selector" $ | nindent 6 }}
  {{- end }}
  {{- toYaml . | nindent 2 }}
{{- end }}
