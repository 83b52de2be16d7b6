{{- /* Each pod has its own file, so that adding or replacing a node does not change the other pods. */}}
{{- $bind := include "streamlog.bind" . }}
{{- $controllers := list }}
{{- range until (int .Values.controllers) }}
  {{- $pod := list $ (add1 .) }}
  {{- $controllers = append $controllers (printf "%s@%s:9092" (include "streamlog.nodeId" $pod) (include "streamlog.podHost" $pod)) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "streamlog.metadata" (list . "-settings" "node") | nindent 2 }}
data:
{{- range until (int .Values.replicas) }}
  {{- $pod := list $ (add1 .) }}
  {{- $host := include "streamlog.podHost" $pod }}
  {{- $listeners := printf "kafka=kafka-tls@%s:9094/%s:9094" $bind $host }}
  {{- range include "streamlog.messaging" $ | fromYamlArray }}
    {{- $listeners = printf "%s,%s=%s@%s:%v/%s:%v" $listeners .name .protocol $bind .port $host .port }}
  {{- end }}
  {{- if and $.Values.external.enabled (lt . (len $.Values.external.hosts)) }}
    {{- $outside := index $.Values.external.hosts . }}
    {{- $port := include "streamlog.externalPort" $pod }}
    {{- $listeners = printf "%s,external=grpc-tls@%s:9192/%s:%s" $listeners $bind $outside $port }}
    {{- $listeners = printf "%s,external-kafka=kafka-tls@%s:9193/%s:%d" $listeners $bind $outside (add1 $port) }}
  {{- end }}
  {{- /* new.cluster can stay on, because a cluster forms only if all of its three or more controllers are empty. */}}
  {{- $own := dict
    "node.id" (include "streamlog.nodeId" $pod | int)
    "controllers" (join "," $controllers)
    "new.cluster" (lt . (int $.Values.controllers))
    "bind" (print $bind ":9092")
    "advertised" (print $host ":9092")
    "listeners" $listeners
    "peer.port" 9093
    "operations.bind" (print $bind ":9464")
    "operations.tls" true
    "peer.cert.file" "/etc/streamlog/peer/peer.crt"
    "peer.key.file" "/etc/streamlog/peer/peer.key"
    "peer.ca.file" "/etc/streamlog/peer/peer-ca.crt"
    "tls.cert.file" "/etc/streamlog/tls/tls.crt"
    "tls.key.file" "/etc/streamlog/tls/tls.key"
    "tls.ca.file" "/etc/streamlog/tls/ca.crt"
    "admin.password.file" "/etc/streamlog/admin/password"
  }}
  {{ include "streamlog.name" $ }}-{{ add1 . }}.toml: |
    {{- range $key, $value := $own }}
    {{ quote $key }} = {{ toJson $value }}
    {{- end }}
    {{- range $key, $value := $.Values.settings }}
    {{- if hasKey $own $key }}
      {{- fail (printf "settings cannot contain %s, because the chart sets it." $key) }}
    {{- end }}
    {{ quote $key }} = {{ toJson $value }}
    {{- end }}
{{- end }}
