# Flagger's checks of a canary, from meshgate's metrics. See docs/guides/flagger.md.
# Set the address of your Prometheus in both templates, and apply them in the namespace of the Canary.
apiVersion: flagger.app/v1beta1
kind: MetricTemplate
metadata:
  name: meshgate-error-rate
spec:
  provider:
    type: prometheus
    address: http://prometheus-operated.monitoring:9090
  # The percentage of requests that failed. A response that breaks off keeps its status, so only its reason shows it.
  # The series of errors do not exist before the first one, hence `vector(0)`. Without requests there is no value.
  query: |
    100 * (
      sum(
        rate(meshgate_http_requests_total{
          backend=~"{{ namespace }}/{{ service }}-canary:.+", code_class="5xx"
        }[{{ interval }}])
        or
        rate(meshgate_http_requests_total{
          backend=~"{{ namespace }}/{{ service }}-canary:.+", reason=~"upstream_.+|response_refused|timeout"
        }[{{ interval }}])
      )
      or vector(0)
    )
    /
    sum(rate(meshgate_http_requests_total{backend=~"{{ namespace }}/{{ service }}-canary:.+"}[{{ interval }}]))
---
apiVersion: flagger.app/v1beta1
kind: MetricTemplate
metadata:
  name: meshgate-latency
spec:
  provider:
    type: prometheus
    address: http://prometheus-operated.monitoring:9090
  # The 99th percentile of the time until the end of the response, in milliseconds.
  query: |
    1000 * histogram_quantile(0.99, sum by (le) (
      rate(meshgate_http_request_duration_seconds_bucket{backend=~"{{ namespace }}/{{ service }}-canary:.+"}[{{ interval }}])
    ))
