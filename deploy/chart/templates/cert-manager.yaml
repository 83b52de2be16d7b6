{{- /* cert-manager creates the same Secrets that secrets.yaml generates without it. */}}
{{- if .Values.tls.certManager.enabled }}
{{- $name := include "streamlog.name" . }}
{{- $issuer := .Values.tls.certManager.issuerRef }}
{{- /* The nodes' CA is never the company's, because whoever it certifies as a node has every permission. */}}
{{- $authorities := list "peer-ca" }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "streamlog.metadata" (list . "-self-signed" "certificate") | nindent 2 }}
spec:
  selfSigned: {}

{{- if not $issuer }}
{{- $authorities = append $authorities "ca" }}
{{- $issuer = dict "name" (print $name "-ca") }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  {{- include "streamlog.metadata" (list . "-ca" "certificate") | nindent 2 }}
spec:
  ca: {secretName: {{ $name }}-ca}
{{- end }}

{{- range $authorities }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "streamlog.metadata" (list $ (print "-" .) "certificate") | nindent 2 }}
spec:
  secretName: {{ $name }}-{{ . }}
  commonName: {{ $name }}-{{ . }}
  isCA: true
  duration: 87672h
  # A renewed CA keeps its key, so the certificates that it has signed stay valid.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $name }}-self-signed}
{{- end }}

{{- range $kind, $hosts := include "streamlog.certificates" . | fromJson }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "streamlog.metadata" (list $ (printf "-%s-tls" $kind) "certificate") | nindent 2 }}
spec:
  secretName: {{ $name }}-{{ $kind }}-tls
  commonName: {{ first $hosts.names }}
  dnsNames: {{ toJson $hosts.names }}
  {{- with $hosts.addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  duration: {{ mul 24 $.Values.tls.days }}h
  usages: [digital signature, server auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {{ toJson $issuer }}
{{- end }}
{{- end }}
