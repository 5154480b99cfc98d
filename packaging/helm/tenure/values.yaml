# The image that you pushed to your registry.
image: tenure:latest
imagePullSecrets: []

# The number of nodes: 3, 5 or 7. Before you lower it, remove the last nodes with `tenure cluster remove`.
replicas: 3

# Set this once the first three nodes vote. From then on, a node with an empty volume joins the cluster instead of
# trying to found one. Nodes beyond the third need it. Changing it restarts nothing.
founded: false

# Use certificates. Each pod needs a secret with its own name, such as tenure-0: see docs/kubernetes.md.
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
