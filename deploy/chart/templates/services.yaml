{{- $labels := include "streamlog.labels" (list . "node") }}
{{- $messaging := include "streamlog.messaging" . | fromYamlArray }}
# Clients make their first connection here.
apiVersion: v1
kind: Service
metadata:
  {{- include "streamlog.metadata" (list . "" "bootstrap") | nindent 2 }}
spec:
  selector:
    {{- $labels | nindent 4 }}
  ports:
    - {name: native, port: 9092, targetPort: native}
    - {name: kafka, port: 9094, targetPort: kafka}
    {{- range $messaging }}
    - {name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }}}
    {{- end }}
---
# This gives each pod its DNS name. Nodes need those names before they can become ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "streamlog.metadata" (list . "-nodes" "node") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- $labels | nindent 4 }}
  ports:
    - {name: native, port: 9092, targetPort: native}
    - {name: peer, port: 9093, targetPort: peer}
    - {name: kafka, port: 9094, targetPort: kafka}
    {{- range $messaging }}
    - {name: {{ .name }}, port: {{ .port }}, targetPort: {{ .name }}}
    {{- end }}
    - {name: operations, port: 9464, targetPort: operations}
{{- $external := .Values.external }}
{{- if $external.enabled }}
{{- range until (int .Values.replicas) }}
{{- $port := include "streamlog.externalPort" (list $ (add1 .)) }}
{{- $messagingPort := add ($external.firstMessagingNodePort | default 31300) (mul 10 .) }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "streamlog.metadata" (list $ (printf "-%d-external" (add1 .)) "external") | nindent 2 }}
  annotations: {{ toJson $external.annotations }}
spec:
  type: {{ $external.type }}
  {{- if eq $external.type "LoadBalancer" }}
  loadBalancerSourceRanges: {{ toJson $external.sourceRanges }}
  # The node then sees each client's own address, for its limits and its audit log.
  externalTrafficPolicy: Local
  {{- end }}
  # A node that is not ready may still lead partitions.
  publishNotReadyAddresses: true
  selector:
    {{- $labels | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "streamlog.name" $ }}-{{ add1 . }}
  ports:
    {{- range $offset, $target := list "external" "external-kafka" }}
    - name: {{ $target }}
      port: {{ add 9192 $offset }}
      targetPort: {{ $target }}
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $port $offset }}
      {{- end }}
    {{- end }}
    {{- range $offset, $listener := $messaging }}
    {{- if has .name $external.protocols }}
    - name: {{ .name }}
      port: {{ .port }}
      targetPort: {{ .name }}
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $messagingPort $offset }}
      {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
