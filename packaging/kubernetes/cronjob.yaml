# A CronJob may create two pods for one schedule, and `concurrencyPolicy: Forbid` does not cover a pod on a node that is
# cut off. With Tenure, the job runs once a day and never twice at a time, and `tenure jobs --url k8s://` shows each run.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: nightly
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: nightly-elects
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [nightly], verbs: [get, watch, update]}
  # RBAC cannot restrict `create` by resource name.
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: nightly-elects
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: nightly-elects}
subjects:
  - {kind: ServiceAccount, name: nightly}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: nightly
spec:
  schedule: 0 3 * * *
  timeZone: Etc/UTC
  jobTemplate:
    spec:
      # Replaces a pod that was lost or could not reach the API server. --attempts limits how often the command runs.
      backoffLimit: 3
      template:
        spec:
          serviceAccountName: nightly
          restartPolicy: Never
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
            - name: nightly
              image: busybox:1
              command:
                - /tools/tenure
                - run
                - nightly
                - --url=k8s://
                - --once-per=1d
                - --expect-every=26h
                - --time-limit=2h
                - --attempts=2
                - --drain-timeout=28s
                - --
                - sh
                - -c
                - echo "the report of $TENURE_SLOT is written"
              env:
                - name: POD_NAME
                  valueFrom:
                    fieldRef: {fieldPath: metadata.name}
              volumeMounts:
                - {name: tools, mountPath: /tools, readOnly: true}
              securityContext: *restricted
              resources: *resources
