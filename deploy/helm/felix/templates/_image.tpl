{{- define "felix.image" -}}
{{ .Values.image | default .Chart.Annotations.image | required "set image to the image built from deploy/Dockerfile" | quote }}
{{- end }}
