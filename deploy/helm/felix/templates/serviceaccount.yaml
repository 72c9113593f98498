{{- with dig "serviceAccount" "annotations" dict .Values.AsMap }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $.Release.Name }}
  labels: {{- include "felix.labels" $ | nindent 4 }}
  annotations: {{ toJson . }}
automountServiceAccountToken: false
{{- end }}
