{{- /* Refuses mistakes that values.schema.json cannot express, before Helm changes anything. */}}
{{- $name := include "streamlog.name" . }}
{{- $replicas := int .Values.replicas }}

{{- if not .Values.image.repository }}
  {{- fail "image.repository is required. Build deploy/image/Containerfile, push the image to your registry, and name it here." }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) }}
  {{- fail (printf "The release name gives the prefix %q. It must start with a letter, and have at most 45 letters, digits and hyphens." $name) }}
{{- end }}
{{- if gt (int .Values.controllers) $replicas }}
  {{- fail (printf "controllers is %v, but it can be at most replicas, which is %d." .Values.controllers $replicas) }}
{{- end }}
{{- if hasKey .Values.settings "processes" }}
  {{- fail "settings cannot contain processes, because each pod runs one node. Raise replicas instead." }}
{{- end }}
{{- if hasKey .Values.settings "host.name" }}
  {{- fail "settings cannot contain host.name, because all pods would then count as one host." }}
{{- end }}
{{- if contains ":" (base .Values.image.repository) }}
  {{- fail (printf "image.repository is %q. Put the tag into image.tag instead." .Values.image.repository) }}
{{- end }}
{{- if regexMatch "^[12]Gi?$" .Values.storage.size }}
  {{- fail (printf "storage.size is %s. Give at least 3Gi, because the journal and the reserve take 1.5 GiB by default." .Values.storage.size) }}
{{- end }}
{{- with get .Values.settings "remote.storage.location" }}
  {{- $location := toString . }}
  {{- if not (hasPrefix "s3://" $location) }}
    {{- $isMounted := false }}
    {{- range $.Values.extraVolumeMounts }}
      {{- $isMounted = or $isMounted (hasPrefix (print (trimSuffix "/" .mountPath) "/") (print (trimPrefix "file://" $location) "/")) }}
    {{- end }}
    {{- if not $isMounted }}
      {{- fail (printf "remote.storage.location is %q, but the pods share no folder there. Use s3://bucket/prefix, or mount a network file system with extraVolumes and extraVolumeMounts." $location) }}
    {{- end }}
  {{- else if not (or $.Values.storeSecret $.Values.serviceAccountName $.Values.extraEnv) }}
    {{- fail (printf "remote.storage.location %q needs storeSecret, a Secret with the store's AWS_ variables." .) }}
  {{- end }}
{{- end }}
{{- /* Kubernetes would accept such a StatefulSet, stop a node, and then fail to create its pod. */}}
{{- $volumes := list "data" "tmp" "peer" "settings" "peer-ca" "tls" "admin" }}
{{- range .Values.extraVolumes }}
  {{- if has .name $volumes }}
    {{- fail (printf "extraVolumes has the name %q, which is taken. The nodes' pods already have the volumes %s." .name (join ", " $volumes)) }}
  {{- end }}
  {{- $volumes = append $volumes .name }}
{{- end }}
{{- range .Values.extraVolumeMounts }}
  {{- if not (has .name $volumes) }}
    {{- fail (printf "extraVolumeMounts names the volume %q, but extraVolumes does not have it." .name) }}
  {{- end }}
{{- end }}

{{- $pods := dict }}
{{- range until $replicas }}
  {{- $id := include "streamlog.nodeId" (list $ (add1 .)) }}
  {{- if hasKey $pods $id }}
    {{- fail (printf "Pods %d and %d would both have node id %s. Give one of them an unused id in nodeIds." (get $pods $id) (add1 .) $id) }}
  {{- end }}
  {{- $_ := set $pods $id (add1 .) }}
{{- end }}

{{- if and .Values.external.enabled (lt (len .Values.external.hosts) $replicas) }}
  {{- fail (printf "external.hosts needs one host for each of the %d nodes, but it has %d." $replicas (len .Values.external.hosts)) }}
{{- end }}
{{- if and (eq .Values.external.type "LoadBalancer") (ne (len .Values.external.hosts) (len (uniq .Values.external.hosts))) }}
  {{- fail (printf "external.hosts repeats a host: %v. With LoadBalancer, each node needs its own." .Values.external.hosts) }}
{{- end }}
{{- if and .Values.external.protocols (not .Values.external.enabled) }}
  {{- fail "external.protocols has no effect unless external.enabled is true." }}
{{- end }}
{{- if and .Values.tls.certManager.issuerRef (not .Values.tls.certManager.enabled) }}
  {{- fail "tls.certManager.issuerRef has no effect unless tls.certManager.enabled is true." }}
{{- end }}
{{- if and .Values.sqs.enabled (not .Values.sqs.keysSecret) }}
  {{- fail "sqs.keysSecret is required. Name a Secret whose key \"keys\" holds API keys, one per line." }}
{{- end }}

{{- if .Values.backup.enabled }}
  {{- $backup := .Values.backup }}
  {{- if not (regexMatch `^(@.+|\S+( +\S+){4})$` $backup.schedule) }}
    {{- fail (printf "backup.schedule is %q. Give five cron fields, such as \"0 3 * * *\", or @daily." $backup.schedule) }}
  {{- else if not $backup.location }}
    {{- fail "backup.location is required. Use s3://bucket/prefix, or a folder such as /backups." }}
  {{- else if ne (hasPrefix "/" $backup.location) (not (empty $backup.existingClaim)) }}
    {{- fail (printf "backup.location is %q. A folder needs backup.existingClaim, and a bucket cannot use it." $backup.location) }}
  {{- else if and (hasPrefix "s3:" $backup.location) (not (or $backup.storeSecret $backup.extraEnv .Values.serviceAccountName)) }}
    {{- fail (printf "backup.location %q needs backup.storeSecret, a Secret with the store's AWS_ variables." $backup.location) }}
  {{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- if and (lt $replicas (int .spec.replicas)) (ne $replicas (int $.Values.scaleDownTo)) }}
    {{- fail (printf "replicas would fall from %v to %d. First run `streamlog node drain` and `streamlog node remove` for the last pods' nodes. Then add --set scaleDownTo=%d." .spec.replicas $replicas $replicas) }}
  {{- end }}
  {{- $size := (first .spec.volumeClaimTemplates).spec.resources.requests.storage }}
  {{- if ne (get .metadata.annotations "streamlog/storage") (toJson $.Values.storage) }}
    {{- fail (printf "storage cannot change while the StatefulSet exists, whose volumes have %s. Follow \"Grow the volumes\" in the manual." $size) }}
  {{- end }}
  {{- $installed := get .metadata.annotations "streamlog/cert-manager" }}
  {{- if ne $installed (toJson $.Values.tls.certManager) }}
    {{- fail (printf "tls.certManager must stay %s, because nodes with different CAs cannot reach each other. Follow \"Replace the CAs\" in the manual." $installed) }}
  {{- end }}
{{- end }}
