{{- /* Refuses a monitor that the API server would accept, but with which nothing would be scraped. */}}

{{- /* A Prometheus duration, such as 1m30s, in milliseconds. */}}
{{- define "meshgate.milliseconds" -}}
{{- $units := dict "ms" 1 "s" 1000 "m" 60000 "h" 3600000 }}
{{- $total := 0 }}
{{- range regexFindAll "[0-9]+[a-z]+" . -1 }}
{{- $total = add $total (mul (regexFind "[0-9]+" . | atoi) (get $units (regexFind "[a-z]+" .))) }}
{{- end }}
{{- $total }}
{{- end }}

{{- range $key, $monitor := pick .Values.AsMap "podMonitor" "serviceMonitor" }}
{{- if and ($monitor).enabled $monitor.scrapeTimeout }}
{{- $interval := $monitor.interval | default "15s" }}
{{- if gt (include "meshgate.milliseconds" $monitor.scrapeTimeout | atoi) (include "meshgate.milliseconds" $interval | atoi) }}
{{- fail (printf "%s.scrapeTimeout is %s, but must be at most the interval of %s" $key $monitor.scrapeTimeout $interval) }}
{{- end }}
{{- end }}
{{- end }}
