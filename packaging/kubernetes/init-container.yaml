# Like lease.yaml, but for an image that does not contain Tenure: an init container copies the program into a volume.
# The program is linked statically, so it runs in any Linux image.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: mailer
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: mailer-elects
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [mailer], verbs: [get, watch, update]}
  # RBAC cannot restrict `create` by resource name.
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: mailer-elects
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: mailer-elects}
subjects:
  - {kind: ServiceAccount, name: mailer}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mailer
spec:
  replicas: 2
  selector:
    matchLabels: {app: mailer}
  template:
    metadata:
      labels: {app: mailer}
    spec:
      serviceAccountName: mailer
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      volumes:
        - {name: tools, emptyDir: {}}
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
        - name: mailer
          image: busybox:1
          command:
            - /tools/tenure
            - run
            - mailer
            - --url=k8s://
            - --forever
            # How long the program has to exit after SIGTERM: slightly less than the grace period.
            - --drain-timeout=28s
            # IPv4 and IPv6. If the kernel has no IPv6, use 0.0.0.0.
            - --http-probes=[::]:4040
            - --
            # The image's own entrypoint and arguments go here.
            - sh
            - -c
            - while :; do echo "token $TENURE_TOKEN works"; sleep 5; done
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          volumeMounts:
            - {name: tools, mountPath: /tools, readOnly: true}
          ports:
            - {name: probes, containerPort: 4040}
          livenessProbe:
            httpGet: {path: /livez, port: probes}
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
          securityContext: *restricted
          resources: *resources
