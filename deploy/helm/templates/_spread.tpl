{{- /* The pods' topology spread constraints. One of the user's replaces the chart's own with the same topologyKey. */ -}}
{{- define "ticketing.spread" -}}
{{- $selector := dict "matchLabels" (include "ticketing.labels" . | fromYaml) -}}
{{- $isStrict := eq .Values.spread "DoNotSchedule" -}}
{{- $replaced := list -}}
{{- range .Values.topologySpreadConstraints -}}
{{- $replaced = append $replaced .topologyKey -}}
{{- if and (eq .topologyKey "kubernetes.io/hostname") (eq .whenUnsatisfiable "ScheduleAnyway") -}}
{{- $isStrict = false -}}
{{- end -}}
{{- end -}}
{{- if not (has "kubernetes.io/hostname" $replaced) }}
# With fewer machines than nodes, use ScheduleAnyway: nodes then share a machine, and its loss may stop the cluster.
- maxSkew: 1
  topologyKey: kubernetes.io/hostname
  whenUnsatisfiable: {{ .Values.spread }}
  {{- if $isStrict }}
  # Without this line, an even spread over too few machines would satisfy the constraint.
  minDomains: {{ .Values.nodes }}
  {{- end }}
  labelSelector:
    {{- toYaml $selector | nindent 4 }}
{{- end }}
{{- if and $isStrict (not (has "topology.kubernetes.io/zone" $replaced)) }}
# Remove this constraint if the other is ScheduleAnyway too. The scheduler would ignore both for machines without a zone.
- maxSkew: 1
  topologyKey: topology.kubernetes.io/zone
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    {{- toYaml $selector | nindent 4 }}
{{- end }}
{{- /* Without a selector, a constraint would count no pods. */ -}}
{{- range .Values.topologySpreadConstraints }}
{{ toYaml (list (set (deepCopy .) "labelSelector" (.labelSelector | default $selector))) }}
{{- end }}
{{- end -}}
