# Two pods, one of which works. Its image is your own, with the program tenure in it:
#
#   FROM your-image
#   COPY --from=tenure:latest /tenure /usr/local/bin/tenure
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
      labels: {app: worker, elects-with: tenure}
    spec:
      # Longer than the lease and the time to stop: then the next pod leads before this one is killed.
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
            - --url=tenure://tenure-0.tenure:7400,tenure-1.tenure:7400,tenure-2.tenure:7400
            - --on-lost=standby
            # The time that the program gets after SIGTERM: a little less than the grace period.
            - --drain-timeout=28s
            # IPv4 and IPv6. Where the kernel has no IPv6, write 0.0.0.0.
            - --listen=[::]:4040
            - --insecure-listen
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
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          # For Tenure alone: add what your program needs.
          resources:
            requests: {cpu: 10m, memory: 16Mi}
