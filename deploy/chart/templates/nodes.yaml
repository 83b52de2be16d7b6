{{- $name := include "streamlog.name" . }}
{{- $labels := include "streamlog.labels" (list . "node") | fromYaml | toJson }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "streamlog.metadata" (list . "" "node") | nindent 2 }}
  # checks.yaml compares these with the values of the next upgrade.
  annotations:
    streamlog/storage: {{ toJson .Values.storage | quote }}
    streamlog/cert-manager: {{ toJson .Values.tls.certManager | quote }}
spec:
  replicas: {{ .Values.replicas }}
  ordinals: {start: 1}
  serviceName: {{ $name }}-nodes
  # No node is ready until it has found the others. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ merge (fromJson $labels) .Values.podLabels | toJson }}
      annotations:
        kubectl.kubernetes.io/default-container: node
        # A change of this checksum restarts the nodes.
        streamlog/settings: {{ list .Values.settings (omit .Values.external "annotations" "sourceRanges" "protocols" "firstMessagingNodePort") | toJson | sha256sum | quote }}
        {{- if .Values.ipv6 }}
        streamlog/ipv6: "true"
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "streamlog.pod" . | nindent 6 }}
      # This is twice the longest shutdown.handover.ms.
      terminationGracePeriodSeconds: 120
      priorityClassName: {{ quote .Values.priorityClassName }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: {matchLabels: {{ $labels }}}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
            - weight: 100
              podAffinityTerm:
                topologyKey: {{ . }}
                labelSelector: {matchLabels: {{ $labels }}}
            {{- end }}
      initContainers:
        # Only this container sees the key of the nodes' CA.
        - name: peer-certificate
          {{- include "streamlog.container" . | nindent 10 }}
          command: [/opt/streamlog/bin/python, -I, -m, streamlog.tools.certs.pod]
          args: ["/etc/streamlog/settings/$(POD_NAME).toml", /etc/streamlog/peer-ca]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: settings, mountPath: /etc/streamlog/settings, readOnly: true}
            - {name: peer-ca, mountPath: /etc/streamlog/peer-ca, readOnly: true}
            - {name: peer, mountPath: /etc/streamlog/peer}
      containers:
        - name: node
          {{- include "streamlog.container" . | nindent 10 }}
          command: [/opt/streamlog/bin/streamlog, server]
          args: [--config, "/etc/streamlog/settings/$(POD_NAME).toml"]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # The top of a volume belongs to root, and may hold lost+found.
            - {name: STREAMLOG_DATA_DIR, value: /var/lib/streamlog/data}
            - name: STREAMLOG_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # The rest is for commands that are run with `kubectl exec`.
            {{- include "streamlog.connection" . | nindent 12 }}
            {{- include "streamlog.login" . | nindent 12 }}
            {{- include "streamlog.extra" .Values.extraEnv | indent 12 }}
          {{- with .Values.storeSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: native, containerPort: 9092}
            - {name: peer, containerPort: 9093}
            - {name: kafka, containerPort: 9094}
            {{- range include "streamlog.messaging" . | fromYamlArray }}
            - {name: {{ .name }}, containerPort: {{ .port }}}
            {{- end }}
            - {name: operations, containerPort: 9464}
            {{- if .Values.external.enabled }}
            - {name: external, containerPort: 9192}
            - {name: external-kafka, containerPort: 9193}
            {{- end }}
          startupProbe:
            httpGet: {path: /healthz, port: operations, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: operations, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: operations, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 10
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/streamlog}
            - {name: tmp, mountPath: /tmp}
            - {name: settings, mountPath: /etc/streamlog/settings, readOnly: true}
            - {name: peer, mountPath: /etc/streamlog/peer, readOnly: true}
            - {name: tls, mountPath: /etc/streamlog/tls, readOnly: true}
            - {name: admin, mountPath: /etc/streamlog/admin, readOnly: true}
            {{- include "streamlog.extra" .Values.extraVolumeMounts | indent 12 }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: peer, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
        - {name: settings, configMap: {name: {{ $name }}-settings}}
        {{- include "streamlog.secretVolume" (list "peer-ca" (print $name "-peer-ca") "tls.crt" "tls.key") | nindent 8 }}
        {{- include "streamlog.secretVolume" (list "tls" (print $name "-node-tls") "tls.crt" "tls.key" "ca.crt") | nindent 8 }}
        {{- include "streamlog.secretVolume" (list "admin" (include "streamlog.adminSecret" .) "password") | nindent 8 }}
        {{- include "streamlog.extra" .Values.extraVolumes | indent 8 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "streamlog.metadata" (list . "" "node") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $labels }}
