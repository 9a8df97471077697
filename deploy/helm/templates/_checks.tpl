{{- /*
These checks look at the running cluster. `helm template` can't see it, so there they find nothing.
*/ -}}

{{- /* The slots whose pods are missing or not ready, separated by spaces. */ -}}
{{- define "ticketing.down" -}}
{{- $down := list -}}
{{- range $slot := until (int .Values.nodes) -}}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" (include "ticketing.name" $) $slot) -}}
{{- $ready := false -}}
{{- range dig "status" "conditions" list $pod -}}
{{- if and (eq .type "Ready") (eq .status "True") -}}
{{- $ready = not $pod.metadata.deletionTimestamp -}}
{{- end -}}
{{- end -}}
{{- if not $ready -}}
{{- $down = append $down $slot -}}
{{- end -}}
{{- end -}}
{{- join " " $down -}}
{{- end -}}

{{- /*
The pods that may be serving although they aren't ready, separated by commas. Kubernetes probes a new container only after the delay
with which its pod was made. The extra seconds are for that probe and its report.
*/ -}}
{{- define "ticketing.starting" -}}
{{- $starting := list -}}
{{- range $slot := compact (splitList " " (include "ticketing.down" .)) -}}
{{- $name := printf "%s-%s" (include "ticketing.name" $) $slot -}}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace $name -}}
{{- $unreadySeconds := 10 -}}
{{- range dig "spec" "containers" list $pod -}}
{{- if eq .name "server" -}}
{{- $unreadySeconds = add $unreadySeconds (dig "readinessProbe" "initialDelaySeconds" 0 .) -}}
{{- end -}}
{{- end -}}
{{- range dig "status" "containerStatuses" list $pod -}}
{{- $started := dig "state" "running" "startedAt" "" . -}}
{{- if and (eq .name "server") $started -}}
{{- if lt (sub (unixEpoch now) (unixEpoch (toDate "2006-01-02T15:04:05Z07:00" $started))) $unreadySeconds -}}
{{- $starting = append $starting $name -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- join ", " $starting -}}
{{- end -}}

{{- define "ticketing.checks" -}}
{{- $name := include "ticketing.name" . -}}
{{- $nodes := int .Values.nodes -}}
{{- $external := .Values.external | default dict -}}
{{- if and (or $external.addresses $external.serviceType) (ne (len ($external.addresses | default list)) $nodes) -}}
{{- fail (printf "external.addresses must have one host:port for each of the %d nodes" $nodes) -}}
{{- end -}}
{{- if hasKey (.Values.settings | default dict) "TICKETING_SLOT" -}}
{{- fail "settings can't have TICKETING_SLOT, because each pod needs a different one" -}}
{{- end -}}
{{- $selector := include "ticketing.labels" . | fromYaml -}}
{{- range $key, $value := .Values.podLabels -}}
{{- $isOfKubernetes := has $key (list "apps.kubernetes.io/pod-index" "statefulset.kubernetes.io/pod-name") -}}
{{- if or $isOfKubernetes (and (hasKey $selector $key) (ne $value (get $selector $key))) -}}
{{- fail (printf "podLabels can't change %s, because that label identifies the pods" $key) -}}
{{- end -}}
{{- end -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}

{{- /* The number of replicas may have been scaled by hand, so count the addresses instead. */ -}}
{{- range (first .spec.template.spec.containers).env -}}
{{- if and (eq .name "TICKETING_CLUSTER") (ne (len (splitList "," .value)) $nodes) -}}
{{- fail (printf "nodes must stay %d (got %d), because a cluster can't change its size. Restore a backup into a new cluster instead: see docs/operate/grow.md" (len (splitList "," .value)) $nodes) -}}
{{- end -}}
{{- end -}}

{{- /* Kubernetes 1.37 replaces all unready pods together, even if they serve. */ -}}
{{- $starting := include "ticketing.starting" $ -}}
{{- if and $starting (not $.Values.upgradeWithDowntime) -}}
{{- fail (printf "this upgrade could stop the cluster, because these pods have just started and may be serving, but aren't ready yet: %s. Try again when they are ready. If they keep crashing, add --set upgradeWithDowntime=true" $starting) -}}
{{- end -}}

{{- /* Kubernetes replaces the last pod first, without looking at the other pods. */ -}}
{{- $down := compact (splitList " " (include "ticketing.down" $)) -}}
{{- $others := without $down (toString (sub $nodes 1)) -}}
{{- if and (lt (len $down) $nodes) (ge (len $others) (div $nodes 2)) (not $.Values.upgradeWithDowntime) -}}
{{- fail (printf "this upgrade could stop the cluster, because Kubernetes would restart another pod while these are not ready: %s-%s. Repair them first, or add --set upgradeWithDowntime=true" $name (join (printf ", %s-" $name) $others)) -}}
{{- end -}}

{{- end -}}
{{- end -}}
