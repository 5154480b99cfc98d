# Use this after most nodes have permanently lost their volumes: tenure-0 becomes a new cluster, which the others join.
# See README.md for the steps before and after.
apiVersion: v1
kind: Pod
metadata:
  name: tenure-recover
  # Recovery contacts the other nodes to check that the quorum is really lost.
  labels: {elects-with: tenure}
spec:
  restartPolicy: Never
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: recover
      image: tenure:latest
      args:
        - cluster
        - recover
        - --data-dir=/data
        # The maximum --ttl of any candidate; locks and jobs default to 15s.
        - --longest-lease=15s
        - --yes
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-tenure-0}
