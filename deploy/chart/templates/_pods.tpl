{{/* The fields that all pods share. They meet the Pod Security Standard "restricted". */}}
{{- define "streamlog.pod" -}}
automountServiceAccountToken: false
{{- with .Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
# Service links would add variables such as STREAMLOG_PORT, which look like settings.
enableServiceLinks: false
{{- /* `helm upgrade --reuse-values` keeps the defaults of an older chart, which lack this value. */}}
{{- $context := dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001 }}
{{- if hasKey .Values "podSecurityContext" }}
  {{- $context = .Values.podSecurityContext }}
{{- end }}
{{- $always := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
securityContext: {{ mergeOverwrite $always $context | toJson }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers share. */}}
{{- define "streamlog.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables with which a command finds the cluster. They name pods, which answer even when none is ready. */}}
{{- define "streamlog.connection" -}}
- name: STREAMLOG_BOOTSTRAP
  value: {{ range list 1 2 3 }}{{ if gt . 1 }},{{ end }}{{ include "streamlog.podHost" (list $ .) }}:9092{{ end }}
- {name: STREAMLOG_CA_FILE, value: /etc/streamlog/tls/ca.crt}
{{- end }}

{{/* The variables with which a command logs in as the administrator. */}}
{{- define "streamlog.login" -}}
- {name: STREAMLOG_USER, value: admin}
- {name: STREAMLOG_PASSWORD_FILE, value: /etc/streamlog/admin/password}
{{- end }}

{{/* The entries of a list such as extraEnv, to follow the chart's own. */}}
{{- define "streamlog.extra" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* A volume with some keys of a Secret. The argument is (list VOLUME SECRET KEY...). */}}
{{- define "streamlog.secretVolume" -}}
- name: {{ first . }}
  secret:
    secretName: {{ index . 1 | quote }}
    # This is 0440. streamlog refuses a secret that all users can read.
    defaultMode: 288
    items:
      {{- range slice . 2 }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{- end }}
