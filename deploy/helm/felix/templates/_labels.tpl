{{- define "felix.labels" -}}
app.kubernetes.io/name: felix
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- /* The name differs, so that no selector for the nodes matches a backup's pod. */}}
{{- define "felix.backupLabels" -}}
app.kubernetes.io/name: felix-backup
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}
