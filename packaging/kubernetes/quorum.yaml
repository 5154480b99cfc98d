# A three-node cluster without certificates. The network policy below admits only the nodes and pods in the same
# namespace with the label `elects-with: tenure`. See README.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: tenure
data:
  # How a node with an empty volume starts: the first three bootstrap the cluster, or rejoin it.
  TENURE_PEERS: tenure-0=tenure-0.tenure:7400,tenure-1=tenure-1.tenure:7400,tenure-2=tenure-2.tenure:7400
  # To grow or recover a running installation, replace the line above with this one and apply the file again.
  #TENURE_JOIN: tenure-0.tenure:7400,tenure-1.tenure:7400,tenure-2.tenure:7400
---
apiVersion: v1
kind: Service
metadata:
  name: tenure
  labels: {app: tenure}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app: tenure}
  ports:
    - {name: quorum, port: 7400}
    - {name: probes, port: 7480}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tenure
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: tenure}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tenure
spec:
  podSelector:
    matchLabels: {app: tenure, app.kubernetes.io/name: tenure}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: tenure}
        - podSelector:
            matchLabels: {elects-with: tenure}
    # The metrics port, if enabled, requires a token.
    - ports:
        - port: 7481
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tenure
spec:
  serviceName: tenure
  replicas: 3
  # Start in parallel: no node is ready until two form a quorum.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: tenure}
  template:
    metadata:
      labels: {app: tenure, app.kubernetes.io/name: tenure}
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: tenure}
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {app: tenure}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 10
      containers:
        - name: node
          image: tenure:latest
          args:
            - node
            - --id=$(POD)
            - --data-dir=/data
            # IPv4, and IPv6 if the kernel has it.
            - --listen=[::]:7400
            - --advertise=$(POD).tenure:7400
            - --insecure-listen
            - --http-probes=[::]:7480
          envFrom:
            - configMapRef: {name: tenure}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            # The URL for commands in the pod: kubectl exec tenure-0 -- /tenure cluster status
            - {name: TENURE_URL, value: "tenure+unix:///data/node.sock"}
          ports:
            - {name: quorum, containerPort: 7400}
            - {name: probes, containerPort: 7480}
          livenessProbe:
            httpGet: {path: /livez, port: probes}
            periodSeconds: 10
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # No CPU limit: a throttled node misses its heartbeats.
          resources:
            requests: {cpu: 50m, memory: 32Mi}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
