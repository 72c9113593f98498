apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "felix.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must find each other before any of them is ready. A node that is still copying also leads shards.
  publishNotReadyAddresses: true
  selector: {{- include "felix.labels" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092}
    - {name: native, port: 5000, protocol: UDP}
    - {name: native-tcp, port: 5000, protocol: TCP}
    - {name: api, port: 8443}
    {{- if .Values.schemaRegistry.enabled }}
    - {name: schemas, port: 8081}
    {{- end }}
    {{- if dig "httpAPI" "enabled" false .Values.AsMap }}
    - {name: http-api, port: 8082}
    {{- end }}
    - {name: peer, port: 5001}
