# Two pods, one of them active. Use your own image, with the tenure binary added:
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
      # Longer than the lease plus the stop time, so that the next pod leads before this one is killed.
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
            # How long the program has to exit after SIGTERM: slightly less than the grace period.
            - --drain-timeout=28s
            # IPv4 and IPv6. If the kernel has no IPv6, use 0.0.0.0.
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
          # For Tenure only: add what your program needs.
          resources:
            requests: {cpu: 10m, memory: 16Mi}
