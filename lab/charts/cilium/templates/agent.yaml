apiVersion: v1
kind: ServiceAccount
metadata:
  name: cilium
  namespace: {{ .Release.Namespace }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: cilium
  namespace: {{ .Release.Namespace }}
  labels: &labels
    k8s-app: cilium
    app.kubernetes.io/part-of: cilium
    app.kubernetes.io/name: cilium-agent
spec:
  selector:
    matchLabels:
      k8s-app: cilium
  updateStrategy: {{- toYaml .Values.updateStrategy | nindent 4 }}
  template:
    metadata:
      labels: *labels
      {{- if .Values.rollOutCiliumPods }}
      annotations:
        cilium.io/cilium-configmap-checksum: {{ include (print $.Template.BasePath "/configmap.yaml") . | sha256sum | quote }}
      {{- end }}
    spec:
      hostNetwork: true
      priorityClassName: {{ .Values.priorityClassName | default "system-node-critical" }}
      serviceAccountName: cilium
      automountServiceAccountToken: true
      terminationGracePeriodSeconds: 1
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - operator: Exists
      containers:
        - name: cilium-agent
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default (printf "v%s" .Chart.AppVersion) }}"
          command: [cilium-agent]
          args: [--config-dir=/tmp/cilium/config-map]
          {{- if .Values.k8sServiceHost }}
          env:
            - name: KUBERNETES_SERVICE_HOST
              value: {{ .Values.k8sServiceHost | quote }}
            - name: KUBERNETES_SERVICE_PORT
              value: {{ .Values.k8sServicePort | quote }}
          {{- end }}
          {{- with ((.Values.securityContext).capabilities).ciliumAgent }}
          securityContext:
            capabilities:
              add: {{ toJson . }}
              drop: [ALL]
          {{- end }}
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: etc-cni-netd
              mountPath: /host/etc/cni/net.d
            - name: cilium-config-path
              mountPath: /tmp/cilium/config-map
              readOnly: true
      volumes:
        - name: etc-cni-netd
          hostPath:
            path: {{ .Values.cni.confPath }}
            type: DirectoryOrCreate
        - name: cni-path
          hostPath:
            path: {{ .Values.cni.binPath }}
            type: DirectoryOrCreate
        - name: cilium-config-path
          configMap:
            name: cilium-config
