{{- $name := .Release.Name -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app: {{ $name }}}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: quorum, port: 7400}
    - {name: probes, port: 7480}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
spec:
  # An application with the name of the release has the same app label, and must keep its ports open.
  podSelector:
    matchLabels: {app: {{ $name }}, app.kubernetes.io/name: tenure}
  policyTypes: [Ingress]
  ingress:
    - from:
        # During an upgrade, the older nodes may have only this label.
        - podSelector:
            matchLabels: {app: {{ $name }}}
        - podSelector:
            matchLabels: {elects-with: {{ $name }}}
    # The metrics port requires a token.
    - ports:
        - port: 7481
