{{- /*
Checks the values that become fields of the default cluster against the schema of its definition, which values.schema.json does not
repeat. Without this, Helm 3 would drop a misspelled field with only a warning.
*/ -}}
{{- define "weir.checkCluster" -}}
{{- $definition := .Files.Get "crds/streamclusters.weir.dev.yaml" | fromYaml }}
{{- $spec := (first $definition.spec.versions).schema.openAPIV3Schema.properties.spec }}
{{- $security := .Values.security | default dict }}
{{- range $group := list
  (dict "path" "cluster.spec" "schema" $spec "value" .Values.cluster.spec)
  (dict "path" "cluster" "schema" $spec "value" (pick .Values.cluster "storage" "archive" "standby" "subscriptionDefaults" "networkPolicy" "resources" "services" "probes" "rollingUpdate" "disruptionBudget"))
  (dict "path" "cluster" "schema" $spec.properties.placement "value" (pick .Values.cluster "nodeSelector" "tolerations"))
  (dict "path" "security" "schema" $spec "value" (omit $security "mode" "sameNamespace" "administrators" "declare"))
  (dict "path" "security" "schema" $spec.properties.authorization "value" (pick $security "administrators"))
  (dict "path" "monitoring" "schema" $spec.properties.monitoring "value" (pick .Values.monitoring "readers")) }}
{{- include "weir.check" $group }}
{{- end }}
{{- $path := dig "storage" "size" "" (.Values.cluster.spec | default dict) | empty | ternary "cluster" "cluster.spec" }}
{{- $size := include "weir.spec" . | fromYaml | dig "storage" "size" "" | toString }}
{{- $number := regexFind "^[0-9.]+" $size }}
{{- $units := dict "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 }}
{{- $unit := get $units (trimPrefix $number $size) }}
{{- if and $number $unit (lt (mulf $number $unit) (float64 $units.Gi)) }}
{{- fail (printf "%s.storage.size: %s is too small; use at least 1Gi" $path $size) }}
{{- end }}
{{- end }}

{{- /* Checks the values of the monitoring objects that are enabled. Those of the others have no effect, and may be anything. */ -}}
{{- define "weir.checkMonitoring" -}}
{{- $label := dict "type" "string" "pattern" "^([A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?)?$" }}
{{- $interval := dict "type" "string" "pattern" "^([0-9]+(y|w|d|h|m|s|ms))*$" "description" "Use a duration such as 30s." }}
{{- $fields := dict "labels" (dict "additionalProperties" $label) "interval" $interval }}
{{- range $name := list "podMonitor" "rules" "dashboards" }}
{{- $values := get $.Values.monitoring $name }}
{{- if $values.enabled }}
{{- include "weir.check" (dict "path" (print "monitoring." $name) "schema" (dict "properties" $fields) "value" (pick $values "labels" "interval")) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Fails unless `value` has the fields, types, variants, bounds and patterns of `schema`. The error begins with `path`. */ -}}
{{- define "weir.check" -}}
{{- $schema := .schema }}
{{- $json := toJson .value }}
{{- $type := get (dict "{" "object" "[" "array" "\"" "string" "t" "boolean" "f" "boolean" "n" "null") (substr 0 1 $json) }}
{{- $type = $type | default (regexMatch "^-?[0-9]+$" $json | ternary "integer" "number") }}
{{- $types := list ($schema.type | default $type) }}
{{- if get $schema "x-kubernetes-int-or-string" }}{{ $types = list "integer" "string" }}{{ end }}
{{- if has "number" $types }}{{ $types = append $types "integer" }}{{ end }}
{{- if eq $type "null" }}
{{- else if not (has $type $types) }}
  {{- fail (printf "%s: %s is of type %s; use type %s" .path $json $type (join " or " $types)) }}
{{- else if and $schema.enum (not (has .value $schema.enum)) }}
  {{- fail (printf "%s: %s is unknown; use one of %s" .path $json (join ", " $schema.enum)) }}
{{- else if and (hasKey $schema "minimum") (lt (float64 .value) (float64 $schema.minimum)) }}
  {{- fail (printf "%s: %s is too small; use at least %s" .path $json (toJson $schema.minimum)) }}
{{- else if and (hasKey $schema "maximum") (gt (float64 .value) (float64 $schema.maximum)) }}
  {{- fail (printf "%s: %s is too large; use at most %s" .path $json (toJson $schema.maximum)) }}
{{- else if and (eq $type "string") $schema.pattern (not (regexMatch $schema.pattern .value)) }}
  {{- fail (printf "%s: %s has the wrong form. %s" .path $json ($schema.description | default $schema.pattern | replace "\n" " ")) }}
{{- else if eq $type "array" }}
  {{- range $index, $item := .value }}
  {{- include "weir.check" (dict "path" (printf "%s[%d]" $.path $index) "schema" ($schema.items | default dict) "value" $item) }}
  {{- end }}
{{- else if eq $type "object" }}
  {{- range $name, $value := .value }}
  {{- $path := printf "%s.%s" $.path $name }}
  {{- $field := get ($schema.properties | default dict) $name | default $schema.additionalProperties }}
  {{- if kindIs "map" $field }}
  {{- include "weir.check" (dict "path" $path "schema" $field "value" $value) }}
  {{- else if and $schema.properties (not (get $schema "x-kubernetes-preserve-unknown-fields")) }}
  {{- fail (printf "%s: the field is unknown; use one of %s" $path (keys $schema.properties | sortAlpha | join ", ")) }}
  {{- end }}
  {{- end }}
{{- end }}
{{- end }}
