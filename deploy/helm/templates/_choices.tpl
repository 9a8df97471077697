{{- /*
Refuses values that leave a choice open, and lists all of them at once. A running release is told the values that keep it as it is.
*/ -}}
{{- define "ticketing.choices" -}}
{{- $name := include "ticketing.name" . -}}
{{- if eq (toString .Values.enabled) "false" -}}
{{- fail "enabled=false works only in a parent chart: add \"condition: ticketing.enabled\" to the dependency in its Chart.yaml" -}}
{{- end -}}
{{- $pod := dig "spec" "template" "spec" dict (lookup "apps/v1" "StatefulSet" .Release.Namespace $name) -}}
{{- $open := list -}}

{{- if not .Values.image.repository -}}
{{- $hint := "Name the image that you have pushed:\n    --set image.repository=YOUR-REGISTRY/ticketingd" -}}
{{- with $pod.containers -}}
{{- $hint = printf "To keep the running server:\n    --set image.repository=%s" (regexReplaceAll ":[^:/]*(@.*)?$" (first .).image "") -}}
{{- end -}}
{{- $open = append $open (print "image.repository is required. " $hint) -}}
{{- end -}}

{{- if not .Values.secrets.existing -}}
{{- $hint := printf "Create a secret with the keys clients and nodes, as docs/kubernetes.md shows, and name it:\n    --set secrets.existing=%s-secrets" $name -}}
{{- range $pod.volumes -}}
{{- if eq .name "secrets" -}}
{{- $hint = printf "To keep the running pods' secrets:\n    --set secrets.existing=%s" .secret.secretName -}}
{{- end -}}
{{- end -}}
{{- $open = append $open (print "secrets.existing is required, because the chart makes no secrets. " $hint) -}}
{{- end -}}

{{- if not (or (include "ticketing.tls" .) .Values.tls.allowPlaintext) -}}
{{- $open = append $open "Without TLS, keys and tokens cross the network in plain text. Set tls.existing to a secret with a certificate, or tls.issuer.name to an issuer of cert-manager. To run without TLS, or to keep a release running that has none:\n    --set tls.allowPlaintext=true" -}}
{{- end -}}

{{- /* The servers refuse this too, but only after Kubernetes has stopped a working pod. */ -}}
{{- $settings := .Values.settings | default dict -}}
{{- $listen := $settings.TICKETING_ADMIN_LISTEN | default "" -}}
{{- $isGuarded := or $settings.TICKETING_ADMIN_SECRET $settings.TICKETING_ADMIN_SECRET_FILE $settings.TICKETING_ADMIN_TLS_CLIENT_CA -}}
{{- if and (regexMatch ":[0-9]+ *(,|$)" $listen) (not $isGuarded) -}}
{{- $open = append $open (printf "The admin port %s needs settings.TICKETING_ADMIN_SECRET_FILE. Admin commands in the pod need only the socket:\n    --set settings.TICKETING_ADMIN_LISTEN=%s" $listen (include "ticketing.adminSocket" .)) -}}
{{- end -}}

{{- with $open -}}
{{- fail (printf "the chart needs more values.\n\n%s\n" (join "\n\n" .)) -}}
{{- end -}}
{{- end -}}
