{{- /* The name of the service for clients, and the beginning of all other names. */ -}}
{{- define "ticketing.name" -}}
{{- $release := replace "." "-" .Release.Name -}}
{{- $name := printf "%s-ticketing" ($release | trunc 30 | trimSuffix "-") -}}
{{- if contains "ticketing" $release -}}
{{- $name = $release | trunc 40 | trimSuffix "-" -}}
{{- end -}}
{{- /* Most versions of Kubernetes refuse a service whose name starts with a digit. An existing one keeps its name. */ -}}
{{- if and (regexMatch "^[0-9]" $name) (not (lookup "v1" "Service" .Release.Namespace $name)) -}}
{{- $name = printf "ticketing-%s" ($release | trunc 30 | trimSuffix "-") -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "ticketing.labels" -}}
app.kubernetes.io/name: ticketing
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "ticketing.adminSocket" -}}
unix:/run/ticketing/admin.sock
{{- end -}}

{{- /* The name of the secret with the certificate, or nothing if the servers don't use TLS. */ -}}
{{- define "ticketing.tls" -}}
{{- if .Values.tls.existing -}}
{{- .Values.tls.existing -}}
{{- else if .Values.tls.issuer.name -}}
{{- include "ticketing.name" . }}-tls
{{- end -}}
{{- end -}}
