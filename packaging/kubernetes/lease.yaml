# Two pods, one of them active. They elect on a Lease, so no other service is needed. Use your own image, with the
# tenure binary added:
#
#   FROM your-image
#   COPY --from=tenure:latest /tenure /usr/local/bin/tenure
apiVersion: v1
kind: ServiceAccount
metadata:
  name: worker
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: worker-elects
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [worker], verbs: [get, watch, update]}
  # RBAC cannot restrict `create` by resource name.
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  # Only for `kubectl describe lease worker`, which then shows the leader history.
  - {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: worker-elects
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: worker-elects}
subjects:
  - {kind: ServiceAccount, name: worker}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  replicas: 2
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      serviceAccountName: worker
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: worker:latest
          command:
            - tenure
            - run
            - worker
            - --url=k8s://
            - --on-lost=standby
            # How long the program has to exit after SIGTERM: slightly less than the grace period.
            - --drain-timeout=28s
            # IPv4 and IPv6. If the kernel has no IPv6, use 0.0.0.0.
            - --http-probes=[::]:4040
            - --
            - sh
            - -c
            - while :; do echo "token $TENURE_TOKEN works"; sleep 5; done
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          ports:
            - {name: probes, containerPort: 4040}
          livenessProbe:
            httpGet: {path: /livez, port: probes}
          # A standby pod is also ready: otherwise a rolling update would never finish.
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          # For Tenure only: add what your program needs.
          resources:
            requests: {cpu: 10m, memory: 16Mi}
