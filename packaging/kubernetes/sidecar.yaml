# Two pods that both run their program. A sidecar (Kubernetes 1.29 or later) elects one of them, and the Service sends
# all traffic there. A sidecar cannot stop the program, so it must query http://127.0.0.1:4040/leader before each unit of
# work. The response is 200 in the leader's pod and 503 elsewhere.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: web
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: web-elects
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [web], verbs: [get, watch, update]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  # Only for --service. The admin and edit roles lack these permissions, so a cluster administrator must grant them.
  # Tenure deletes nothing, but some clusters require delete to change an object's owner.
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], resourceNames: [web-leader], verbs: [get, update, delete]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [create]}
  # Optional: with these, Tenure warns if the Service has a selector, or endpoints that are left from one.
  - {apiGroups: [""], resources: [services], resourceNames: [web], verbs: [get]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list]}
  # Only for --label. This lets the pod change every pod of the namespace.
  #- {apiGroups: [""], resources: [pods], verbs: [get, list, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: web-elects
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: web-elects}
subjects:
  - {kind: ServiceAccount, name: web}
---
apiVersion: v1
kind: Service
metadata:
  name: web
spec:
  # No selector: the leader writes the endpoints.
  ports:
    - {port: 80}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      serviceAccountName: web
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: elector
          image: tenure:latest
          # Kubernetes stops the sidecar after the program, but the pod resigns as soon as its check fails. A program that
          # closes its port and then finishes its work overlaps with its successor. To avoid that, keep the port open until
          # the work has stopped, or use `tenure run` (worker.yaml).
          restartPolicy: Always
          args:
            - campaign
            - web
            - --url=k8s://
            - --id=$(POD_NAME)
            - --service=web:8080
            # Contend only while the program is healthy; http://127.0.0.1:8080/healthz works too. Without --check, the
            # port of --service must accept connections at POD_IP.
            - --check=tcp://127.0.0.1:8080
            # The Service points at a closed port until this many checks have failed: half a second. The interval is also
            # the time limit of a check, so raise it for a slow HTTP handler.
            - --check-interval=250ms
            - --check-fail=2
            # For `kubectl logs -l role=leader`. Also enable the last rule of the Role.
            #- --label=role=leader
            # IPv4 and IPv6. If the kernel has no IPv6, use 0.0.0.0.
            - --http-probes=[::]:4040
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            # The leader's pod owns the EndpointSlice, so that no endpoint outlives it.
            - name: POD_UID
              valueFrom:
                fieldRef: {fieldPath: metadata.uid}
            - name: NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: spec.nodeName}
          ports:
            - {name: probes, containerPort: 4040}
          livenessProbe:
            httpGet: {path: /livez, port: probes}
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          # No CPU limit: a throttled elector can lose its lease.
          resources:
            requests: {cpu: 10m, memory: 16Mi}
      containers:
        - name: web
          image: web:latest
          ports:
            - {containerPort: 8080}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
