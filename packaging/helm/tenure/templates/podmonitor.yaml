{{- if .Values.metrics.podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
spec:
  selector:
    matchLabels: {app: {{ .Release.Name }}}
  podMetricsEndpoints:
    - port: metrics
      interval: 5s
      authorization:
        credentials: {name: {{ required "metrics.podMonitor needs metrics.tokenSecret" .Values.metrics.tokenSecret | quote }}, key: token}
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
{{- end }}
