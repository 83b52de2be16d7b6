{{- $backup := .Values.backup }}
{{- if $backup.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "streamlog.metadata" (list . "-backup" "backup") | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ int $backup.deadlineSeconds }}
      template:
        metadata:
          labels: {{ merge (include "streamlog.labels" (list . "backup") | fromYaml) .Values.podLabels | toJson }}
        spec:
          {{- include "streamlog.pod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "streamlog.container" . | nindent 14 }}
              command: [/opt/streamlog/bin/streamlog, backup, create]
              args:
                - {{ quote $backup.location }}
                {{- with $backup.keep }}
                - --keep={{ . }}
                {{- end }}
              env:
                {{- include "streamlog.connection" . | nindent 16 }}
                {{- include "streamlog.login" . | nindent 16 }}
                {{- include "streamlog.extra" $backup.extraEnv | indent 16 }}
              {{- with $backup.storeSecret }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              resources: {{ toJson $backup.resources }}
              volumeMounts:
                - {name: tls, mountPath: /etc/streamlog/tls, readOnly: true}
                - {name: admin, mountPath: /etc/streamlog/admin, readOnly: true}
                {{- if $backup.existingClaim }}
                - {name: backups, mountPath: {{ quote $backup.location }}}
                {{- end }}
                {{- include "streamlog.extra" $backup.extraVolumeMounts | indent 16 }}
          volumes:
            {{- include "streamlog.secretVolume" (list "tls" (print (include "streamlog.name" .) "-node-tls") "ca.crt") | nindent 12 }}
            {{- include "streamlog.secretVolume" (list "admin" (include "streamlog.adminSecret" .) "password") | nindent 12 }}
            {{- with $backup.existingClaim }}
            - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
            {{- end }}
            {{- include "streamlog.extra" $backup.extraVolumes | indent 12 }}
{{- end }}
