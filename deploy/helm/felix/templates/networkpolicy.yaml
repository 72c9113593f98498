{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "felix.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "felix.labels" . | nindent 6 }}
  # Egress stays open, because identity providers, Postgres and the object store can be anywhere.
  policyTypes: [Ingress]
  ingress:
    # The console of each node is also a native client of the others.
    - from:
        - podSelector:
            matchLabels: {{- include "felix.labels" . | nindent 14 }}
      ports:
        - {port: 5001, protocol: TCP}
        - {port: 5000, protocol: UDP}
        - {port: 5000, protocol: TCP}
    {{- if dig "backup" "enabled" false .Values.AsMap }}
    - from:
        - podSelector:
            matchLabels: {{- include "felix.backupLabels" . | nindent 14 }}
      ports:
        - {port: 8443, protocol: TCP}
    {{- end }}
    {{- /* A rule with an empty list of sources would admit everyone. */}}
    {{- with .Values.networkPolicy.clients }}
    - from: {{ toJson . }}
      ports:
        - {port: 9092, protocol: TCP}
        - {port: 5000, protocol: UDP}
        - {port: 5000, protocol: TCP}
        - {port: 8443, protocol: TCP}
        {{- if $.Values.schemaRegistry.enabled }}
        - {port: 8081, protocol: TCP}
        {{- end }}
        {{- if dig "httpAPI" "enabled" false $.Values.AsMap }}
        - {port: 8082, protocol: TCP}
        {{- end }}
    {{- end }}
    {{- if .Values.external.enabled }}
    - from:
        {{- range .Values.external.sourceRanges }}
        - ipBlock: {cidr: {{ quote . }}}
        {{- end }}
      ports:
        - {port: 9094, protocol: TCP}
        {{- if .Values.external.api }}
        - {port: 8443, protocol: TCP}
        {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.metrics }}
    - from: {{ toJson . }}
      ports:
        - {port: 8080, protocol: TCP}
    {{- end }}
{{- end }}
