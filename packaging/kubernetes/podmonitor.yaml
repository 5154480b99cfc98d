# Lets the Prometheus Operator scrape the nodes of quorum.yaml. First give them the metrics port and the secret
# tenure-http, as README.md describes.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: tenure
spec:
  selector:
    matchLabels: {app: tenure}
  podMetricsEndpoints:
    - port: metrics
      interval: 5s
      authorization:
        credentials: {name: tenure-http, key: token}
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}
