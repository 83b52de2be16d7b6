{{- /* The console and the gateways. They have no login of their own, and act as each caller. */}}
{{- $name := include "streamlog.name" . }}
{{- $commands := dict "console" "console" "registry" "schema, serve" "sqs" "gateway, sqs" "pubsub" "gateway, pubsub" }}
{{- range $component, $port := dict "console" 8080 "registry" 8081 "sqs" 9324 "pubsub" 8085 }}
{{- $values := get $.Values $component }}
{{- $labels := include "streamlog.labels" (list $ $component) | fromYaml | toJson }}
{{- if $values.enabled }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "streamlog.metadata" (list $ (print "-" $component) $component) | nindent 2 }}
spec:
  {{- /* There is only one console, because it keeps its sessions in memory. */}}
  replicas: {{ $values.replicas | default 1 }}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ merge (fromJson $labels) $.Values.podLabels | toJson }}
    spec:
      {{- include "streamlog.pod" $ | nindent 6 }}
      containers:
        - name: {{ $component }}
          {{- include "streamlog.container" $ | nindent 10 }}
          command: [/opt/streamlog/bin/streamlog, {{ get $commands $component }}]
          args:
            - "--bind={{ include "streamlog.bind" $ }}:{{ $port }}"
            - --https-cert-file=/etc/streamlog/tls/tls.crt
            - --https-key-file=/etc/streamlog/tls/tls.key
            {{- if eq $component "console" }}
            {{- range prepend $values.hosts (printf "%s-console.%s" $name (include "streamlog.domain" $)) }}
            - --allow-host={{ . }}
            {{- end }}
            {{- else if eq $component "sqs" }}
            - --keys-file=/etc/streamlog/sqs/keys
            {{- else if eq $component "pubsub" }}
            - {{ print "--project=" $values.project | quote }}
            {{- end }}
            {{- range $values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- include "streamlog.connection" $ | nindent 12 }}
            {{- include "streamlog.extra" $values.extraEnv | indent 12 }}
          ports:
            - {name: https, containerPort: {{ $port }}}
          readinessProbe:
            tcpSocket: {port: https}
          resources: {{ toJson $values.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: tls, mountPath: /etc/streamlog/tls, readOnly: true}
            {{- if $values.keysSecret }}
            - {name: keys, mountPath: /etc/streamlog/sqs, readOnly: true}
            {{- end }}
            {{- include "streamlog.extra" $values.extraVolumeMounts | indent 12 }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- include "streamlog.secretVolume" (list "tls" (print $name "-web-tls") "tls.crt" "tls.key" "ca.crt") | nindent 8 }}
        {{- with $values.keysSecret }}
        {{- include "streamlog.secretVolume" (list "keys" . "keys") | nindent 8 }}
        {{- end }}
        {{- include "streamlog.extra" $values.extraVolumes | indent 8 }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "streamlog.metadata" (list $ (print "-" $component) $component) | nindent 2 }}
spec:
  type: {{ $values.serviceType }}
  selector: {{ $labels }}
  ports:
    - {name: https, port: {{ $port }}, targetPort: https, appProtocol: https}
{{- end }}
{{- end }}
