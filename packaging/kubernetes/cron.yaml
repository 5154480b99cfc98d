# Two pods share a crontab, and each tick runs in one of them. They read the ConfigMap again when it changes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: shop-cron
data:
  crontab: |
    CRON_TZ=UTC
    * * * * * echo "the report of $TENURE_SLOT is written"
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: shop-cron
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: shop-cron-elects
rules:
  # Each entry has a Lease, whose name changes with the entry.
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, list, watch, create, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: shop-cron-elects
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: shop-cron-elects}
subjects:
  - {kind: ServiceAccount, name: shop-cron}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop-cron
spec:
  replicas: 2
  selector:
    matchLabels: {app: shop-cron}
  template:
    metadata:
      labels: {app: shop-cron}
    spec:
      serviceAccountName: shop-cron
      # Longer than twice the longest --drain-timeout: a job has that long to finish, and then to stop.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - {name: tools, emptyDir: {}}
        - {name: crontab, configMap: {name: shop-cron}}
      initContainers:
        - name: install-tenure
          image: tenure:latest
          args: [install, /tools]
          volumeMounts:
            - {name: tools, mountPath: /tools}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          # For Tenure only: add what your program needs.
          resources: &resources
            requests: {cpu: 10m, memory: 16Mi}
      containers:
        - name: cron
          image: busybox:1
          command:
            - /tools/tenure
            - cron
            - /config/crontab
            - --name=shop
            - --url=k8s://
            - --watch
            # IPv4 and IPv6. If the kernel has no IPv6, use 0.0.0.0.
            - --http-probes=[::]:4040
          ports:
            - {name: probes, containerPort: 4040}
          livenessProbe:
            httpGet: {path: /livez, port: probes}
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
          volumeMounts:
            - {name: tools, mountPath: /tools, readOnly: true}
            # Without subPath, which would never be updated.
            - {name: crontab, mountPath: /config, readOnly: true}
          securityContext: *restricted
          resources: *resources
