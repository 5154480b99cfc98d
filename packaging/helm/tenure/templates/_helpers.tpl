{{/* The addresses of the first three nodes, with their names if .named is set. */}}
{{- define "tenure.founders" -}}
{{- range $index := until 3 -}}
{{- $pod := printf "%s-%d" $.name $index -}}
{{ if $index }},{{ end }}{{ if $.named }}{{ $pod }}={{ end }}{{ $pod }}.{{ $.name }}:7400
{{- end -}}
{{- end -}}
