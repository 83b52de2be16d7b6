{{/* The prefix of all names. It contains "streamlog", because the alerts find their job by that word. */}}
{{- define "streamlog.name" -}}
{{ .Release.Name }}{{ if not (contains "streamlog" .Release.Name) }}-streamlog{{ end }}
{{- end }}

{{/* The DNS suffix of the release's Services. */}}
{{- define "streamlog.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The DNS name of a node's pod. The argument is (list $ POD_NUMBER). */}}
{{- define "streamlog.podHost" -}}
{{- $name := include "streamlog.name" (first .) -}}
{{ $name }}-{{ last . }}.{{ $name }}-nodes.{{ include "streamlog.domain" (first .) }}
{{- end }}

{{/* The address on which all pods listen. */}}
{{- define "streamlog.bind" -}}
{{ .Values.ipv6 | default false | ternary "[::]" "0.0.0.0" }}
{{- end }}

{{/* The node id of a pod. The argument is (list $ POD_NUMBER). */}}
{{- define "streamlog.nodeId" -}}
{{ get (first .).Values.nodeIds (toString (last .)) | default (last .) | int }}
{{- end }}

{{/* The native port that outside clients use. Kafka's is the next one. The argument is (list $ POD_NUMBER). */}}
{{- define "streamlog.externalPort" -}}
{{- $external := (first .).Values.external -}}
{{ eq $external.type "NodePort" | ternary (add $external.firstNodePort (mul 2 (sub (last .) 1))) 9192 }}
{{- end }}

{{- define "streamlog.adminSecret" -}}
{{ .Values.admin.existingSecret | default (printf "%s-admin" (include "streamlog.name" .)) }}
{{- end }}

{{/* The labels of a component, which also select its pods. The argument is (list $ COMPONENT). */}}
{{- define "streamlog.labels" -}}
app.kubernetes.io/name: streamlog
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The metadata of an object, ending with its labels. The argument is (list $ NAME_SUFFIX COMPONENT). */}}
{{- define "streamlog.metadata" -}}
name: {{ include "streamlog.name" (first .) }}{{ index . 1 }}
namespace: {{ (first .).Release.Namespace | quote }}
labels:
  {{- include "streamlog.labels" (list (first .) (last .)) | nindent 2 }}
  app.kubernetes.io/version: {{ (first .).Chart.AppVersion | quote }}
{{- end }}

{{/*
The DNS names and IP addresses of the two certificates that clients see, as JSON. The console and
the gateways have their own certificate, so that they cannot pose as a node.
*/}}
{{- define "streamlog.certificates" -}}
{{- $name := include "streamlog.name" . }}
{{- $domain := include "streamlog.domain" . }}
{{- $services := dict "node" (list $name) "web" (list (print $name "-console") (print $name "-registry") (print $name "-sqs") (print $name "-pubsub")) }}
{{- $node := prepend .Values.external.hosts (printf "*.%s-nodes.%s" $name $domain) }}
{{- $web := concat (list "localhost") .Values.console.hosts .Values.registry.hosts .Values.sqs.hosts .Values.pubsub.hosts }}
{{- $certificates := dict }}
{{- range $kind, $hosts := dict "node" $node "web" $web }}
  {{- $names := list }}
  {{- $addresses := list }}
  {{- range get $services $kind }}
    {{- $short := print . "." $.Release.Namespace }}
    {{- $names = concat $names (list . $short (print $short ".svc") (print . "." $domain)) }}
  {{- end }}
  {{- range uniq $hosts }}
    {{- if regexMatch "^[0-9.]+$" . }}
      {{- $addresses = append $addresses . }}
    {{- else }}
      {{- $names = append $names . }}
    {{- end }}
  {{- end }}
  {{- $_ := set $certificates $kind (dict "names" $names "addresses" $addresses) }}
{{- end }}
{{- toJson $certificates }}
{{- end }}

{{- /* The clients of these listeners need no advertised addresses, so each serves both inside and outside.
A listener's position decides its node port, so add new ones at the end. */}}
{{- define "streamlog.messaging" -}}
- {name: amqp, protocol: amqp-tls, port: 5671}
- {name: mqtt, protocol: mqtt-tls, port: 8883}
- {name: mqtt-ws, protocol: mqtt-wss, port: 8084}
- {name: stomp, protocol: stomp-tls, port: 61614}
- {name: stomp-ws, protocol: stomp-wss, port: 15673}
- {name: redis, protocol: redis-tls, port: 6380}
- {name: nats, protocol: nats-tls, port: 4222}
- {name: servicebus, protocol: servicebus-tls, port: 5682}
{{- end }}
