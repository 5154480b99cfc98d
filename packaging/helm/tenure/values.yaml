# The image that you pushed to your registry.
image: tenure:latest
imagePullSecrets: []

# The number of nodes: 3, 5 or 7. Before you lower it, remove the last nodes with `tenure cluster remove`.
replicas: 3

# Set this to grow beyond three nodes, or to recover from the loss of most volumes: nodes with empty volumes then only
# join. A new installation needs false, and a single lost volume needs no change. Changing it restarts nothing.
founded: false

# Use certificates. Each pod needs a secret with its own name, such as tenure-0: see packaging/kubernetes/README.md.
certificates: false

storage:
  size: 1Gi
  # Empty means the default class.
  className: ""

# Set no CPU limit: a throttled node misses its heartbeats.
resources:
  requests: {cpu: 50m, memory: 32Mi}

metrics:
  # A secret with the key `token`. If set, the nodes serve the dashboard, the API and metrics on port 7481.
  tokenSecret: ""
  # Create a PodMonitor for the Prometheus Operator. Needs tokenSecret.
  podMonitor: false

nodeSelector: {}
tolerations: []
