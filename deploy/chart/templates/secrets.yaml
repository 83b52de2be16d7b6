{{- /*
The password and the CAs are generated once. Like the volumes, they outlive `helm uninstall`, because
the stored cluster and its clients still depend on them. Each upgrade renews the other certificates.
*/}}
{{- $name := include "streamlog.name" . }}
{{- if not .Values.admin.existingSecret }}
{{- $stored := lookup "v1" "Secret" .Release.Namespace (print $name "-admin") }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "streamlog.metadata" (list . "-admin" "secret") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
data:
  password: {{ dig "data" "password" (randAlphaNum 32 | b64enc) $stored }}
{{- end }}

{{- if not .Values.tls.certManager.enabled }}
{{- $authorities := dict }}
{{- range list "ca" "peer-ca" }}
{{- $secret := print $name "-" . }}
{{- $ca := genCAWithKey $secret 3653 (genPrivateKey "ecdsa") }}
{{- with lookup "v1" "Secret" $.Release.Namespace $secret }}
  {{- $ca = buildCustomCert (get .data "tls.crt") (get .data "tls.key") }}
{{- else }}
  {{- if lookup "apps/v1" "StatefulSet" $.Release.Namespace $name }}
    {{- fail (printf "The Secret %s is missing, and a new CA would cut the nodes off from each other. Restore it, or follow \"Replace the CAs\" in the manual." $secret) }}
  {{- end }}
{{- end }}
{{- $_ := set $authorities . $ca }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "streamlog.metadata" (list $ (print "-" .) "certificate") | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $ca.Cert }}
  tls.key: {{ b64enc $ca.Key }}
{{- end }}

{{- range $kind, $hosts := include "streamlog.certificates" . | fromJson }}
{{- $issued := genSignedCertWithKey (print $name "-" $kind) $hosts.addresses $hosts.names (int $.Values.tls.days) $authorities.ca (genPrivateKey "ecdsa") }}
---
apiVersion: v1
kind: Secret
metadata:
  {{- include "streamlog.metadata" (list $ (printf "-%s-tls" $kind) "certificate") | nindent 2 }}
type: kubernetes.io/tls
data:
  tls.crt: {{ b64enc $issued.Cert }}
  tls.key: {{ b64enc $issued.Key }}
  ca.crt: {{ b64enc $authorities.ca.Cert }}
{{- end }}
{{- end }}
