{{- $name := .Release.Name }}
{{- $replicas := int .Values.replicas }}
{{- if and (gt $replicas 3) (not .Values.founded) }}
{{- fail "install three replicas first; when they vote, upgrade with --reuse-values, founded=true and more replicas" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
data:
  # How a node with an empty volume starts.
  {{- if .Values.founded }}
  TENURE_JOIN: {{ include "tenure.founders" (dict "name" $name "named" false) }}
  {{- else }}
  TENURE_PEERS: {{ include "tenure.founders" (dict "name" $name "named" true) }}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: {{ $name }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  serviceName: {{ $name }}
  replicas: {{ $replicas }}
  # Start in parallel: no node is ready without a majority.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {app: {{ $name }}, app.kubernetes.io/name: tenure}
    spec:
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector:
                  matchLabels: {app: {{ $name }}}
            {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      terminationGracePeriodSeconds: 10
      containers:
        - name: node
          image: {{ quote .Values.image }}
          args:
            - node
            - --id=$(POD)
            - --data-dir=/data
            - --listen=[::]:7400
            - --advertise=$(POD).{{ $name }}:7400
            - {{ ternary "--certs=/certs/$(POD)" "--insecure-listen" .Values.certificates }}
            - --http-probes=[::]:7480
            {{- if .Values.metrics.tokenSecret }}
            - --http=[::]:7481
            - --http-token-file=/http/token
            {{- end }}
          envFrom:
            - configMapRef: {name: {{ $name }}}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: TENURE_URL, value: "tenure+unix:///data/node.sock"}
          ports:
            - {name: quorum, containerPort: 7400}
            - {name: probes, containerPort: 7480}
            {{- if .Values.metrics.tokenSecret }}
            - {name: metrics, containerPort: 7481}
            {{- end }}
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
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- if .Values.metrics.tokenSecret }}
            - {name: http, mountPath: /http}
            {{- end }}
            {{- if .Values.certificates }}
            {{- range until $replicas }}
            - {name: certs-{{ . }}, mountPath: /certs/{{ $name }}-{{ . }}}
            {{- end }}
            {{- end }}
      {{- if or .Values.certificates .Values.metrics.tokenSecret }}
      volumes:
        {{- with .Values.metrics.tokenSecret }}
        - {name: http, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- if .Values.certificates }}
        {{- range until $replicas }}
        - {name: certs-{{ . }}, secret: {secretName: {{ $name }}-{{ . }}}}
        {{- end }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
