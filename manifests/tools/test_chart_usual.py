"""Tests the values that users know from other charts, and the warnings about values without an effect."""

import json
import unittest

from generate import VERSION
from rendering import GATEWAY, HELPER, HOOK, RECONCILER, chart, containers, helm, merged, pod, warnings
from test_chart_values import EVERYTHING

WORKLOADS = (GATEWAY, RECONCILER, HELPER)
BUDGET = "PodDisruptionBudget/meshgate-reconciler"


def sections(settings):
    """For each workload, the values that give only it the settings."""
    return {GATEWAY: {"gateway": settings}, RECONCILER: {"reconciler": settings}, HELPER: {"ambient": {"helper": settings}}}


class Images(unittest.TestCase):
    def images(self, shared, **image):
        return {one["image"] for one in containers(chart(values=EVERYTHING | {"global": {"imageRegistry": shared}, "image": image}))}

    def test_the_global_registry_replaces_only_the_host(self) -> None:
        for registry, repository, expected in (
            ("mirror.example", "meshgate.dev/meshgate", "mirror.example/meshgate"),
            ("mirror.example:5000/cache/", "r.example/team/m", "mirror.example:5000/cache/team/m"),
            ("mirror.example", "team/m", "mirror.example/team/m"),
            ("mirror.example", "m.v2", "mirror.example/m.v2"),
            ("mirror.example", "localhost/m", "mirror.example/m"),
            ("mirror.example", "registry:5000/m", "mirror.example/m"),
            ("mirror.example/cache", "mirror.example/cache/m", "mirror.example/cache/m"),
        ):
            with self.subTest(registry=registry, repository=repository):
                self.assertEqual(self.images(registry, repository=repository), {f"{expected}:{VERSION}"})

    def test_the_charts_own_registry_wins_and_a_digest_stays(self) -> None:
        digest = "sha256:" + 64 * "a"
        self.assertEqual(self.images("mirror.example", registry="own.example", digest=digest), {f"own.example/meshgate@{digest}"})

    def test_pull_secrets_of_every_form_reach_every_pod_once(self) -> None:
        for shared in (["a", "b"], [{"name": "a"}, {"name": "b"}], ["a", {"name": "b"}], "a", {"name": "a"}):
            with self.subTest(shared):
                objects = chart(values=EVERYTHING | {"global": {"imagePullSecrets": shared}, "image": {"pullSecrets": [{"name": "b"}, "7"]}})
                for key in (*WORKLOADS, HOOK):
                    self.assertCountEqual(pod(objects, key)["imagePullSecrets"], [{"name": "a"}, {"name": "b"}, {"name": "7"}])


class Metadata(unittest.TestCase):
    def test_common_annotations_reach_every_object_and_pod_and_replace_none(self) -> None:
        values = EVERYTHING | {"watchNamespaces": ["shop"], "ingressClass": {"default": True}, "ports": {"admin": 9000}}
        for more in ({}, {"serviceMonitor": {"enabled": False}, "podMonitor": {"enabled": True}}):
            before = chart(values=values | more)
            after = chart(values=values | more | {"commonAnnotations": {"team": "{{ edge }}: 1"}})
            for one in [*after.values(), *(after[key]["spec"]["template"] for key in (*WORKLOADS, HOOK))]:
                self.assertEqual(one["metadata"]["annotations"].pop("team"), "{{ edge }}: 1")
                if not one["metadata"]["annotations"]:
                    del one["metadata"]["annotations"]
            self.assertEqual(after, before)

    def test_an_accounts_own_annotations_win_over_those_of_all_accounts(self) -> None:
        shared = {"commonAnnotations": {"role": "common"}, "serviceAccount": {"annotations": {"role": "all"}}}
        for workload, values in sections({"serviceAccount": {"annotations": {"role": "own"}}}).items():
            objects = chart(values=merged(EVERYTHING | shared, values))
            for key in (*WORKLOADS, HOOK):
                account = objects[f"ServiceAccount/{pod(objects, key)['serviceAccountName']}"]
                self.assertEqual(account["metadata"]["annotations"]["role"], "own" if key == workload else "all")
                self.assertEqual(objects[key]["metadata"]["annotations"]["role"], "common")

    def test_a_workloads_own_metadata_restarts_no_pod(self) -> None:
        default = chart(values=EVERYTHING)
        for workload, values in sections({"labels": {"team": "a"}, "annotations": {"note": "b"}}).items():
            one = chart(values=merged(EVERYTHING, values))[workload]
            self.assertEqual((one["metadata"]["labels"]["team"], one["metadata"]["annotations"]), ("a", {"note": "b"}))
            self.assertEqual(one["spec"], default[workload]["spec"])


class Workloads(unittest.TestCase):
    def test_a_history_limit_of_zero_is_not_taken_for_unset(self) -> None:
        for shared, own in ((0, 3), (3, 0)):
            objects = chart(values=merged(EVERYTHING, {"revisionHistoryLimit": shared, "gateway": {"revisionHistoryLimit": own}}))
            self.assertEqual([objects[key]["spec"]["revisionHistoryLimit"] for key in WORKLOADS], [own, shared, shared])

    def test_further_containers_follow_the_charts_own(self) -> None:
        names = {"dnsPolicy": "None", "dnsConfig": {"nameservers": ["10.0.0.53"]}, "hostAliases": [{"ip": "10.0.0.1", "hostnames": ["a"]}]}
        more = {
            "envFrom": [{"secretRef": {"name": "a"}}],
            "extraContainers": [{"name": "logs", "image": "logs"}],
            "extraInitContainers": [{"name": "tune", "image": "tune"}],
        }
        for workload, values in sections(names | more).items():
            spec = pod(chart(values=merged(EVERYTHING, values)), workload)
            self.assertEqual({key: spec[key] for key in names}, names)
            self.assertEqual(spec["containers"][0]["envFrom"], more["envFrom"])
            self.assertEqual(spec["containers"][1:], more["extraContainers"])
            self.assertEqual(spec["initContainers"][-1:], more["extraInitContainers"])

    def test_the_disruption_budget(self) -> None:
        for key, value in (("minAvailable", "50%"), ("minAvailable", 0), ("maxUnavailable", 0)):
            spec = chart(values={"reconciler": {"podDisruptionBudget": {key: value}}})[BUDGET]["spec"]
            self.assertEqual(spec, {key: value, "selector": spec["selector"]})
        self.assertNotIn(BUDGET, chart("--set=reconciler.podDisruptionBudget.enabled=false"))


class Monitors(unittest.TestCase):
    def test_own_relabelings_follow_the_charts(self) -> None:
        rules = [{"sourceLabels": ["__meta_kubernetes_pod_node_name"], "targetLabel": "node"}]
        own = {"scrapeTimeout": "10s", "honorLabels": True, "metricRelabelings": rules}
        for key, kind, field in (("serviceMonitor", "ServiceMonitor", "endpoints"), ("podMonitor", "PodMonitor", "podMetricsEndpoints")):
            (before,) = chart(values={key: {"enabled": True}})[f"{kind}/meshgate"]["spec"][field]
            monitor = chart(values={key: own | {"enabled": True, "relabelings": rules, "namespace": "monitoring"}})[f"{kind}/meshgate"]
            self.assertEqual(monitor["spec"][field], [before | own | {"relabelings": before["relabelings"] + rules}])
            self.assertEqual(monitor["metadata"]["namespace"], "monitoring")
            self.assertEqual(monitor["spec"]["namespaceSelector"], {"matchNames": ["meshgate-system"]})


class ExtraObjects(unittest.TestCase):
    def test_objects_and_texts_are_templates_and_no_document_is_lost(self) -> None:
        one = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a-{{ .Release.Name }}", "labels": {"team": "own"}}}
        one["data"] = {"file": "a: 1\n---\nb: 2\n", "literal": '{{ "{{" }} $labels.node }}'}
        text = "---\n# Nothing.\n" + "".join(
            f"--- # {name}\napiVersion: v1\nkind: Secret\nmetadata:\n  name: {name}\n  namespace: {{{{ .Release.Namespace }}}}\n" for name in "bc"
        )
        common = {"commonLabels": {"team": "edge"}, "commonAnnotations": {"note": "a"}}
        for extra in ([one, text, "{{ if false }}a{{ end }}"], {"one": one, "text": text, "removed": None}):
            objects = chart(values=common | {"extraObjects": extra})
            self.assertEqual(objects["ConfigMap/a-meshgate"]["data"], one["data"] | {"literal": "{{ $labels.node }}"})
            self.assertEqual(objects["ConfigMap/a-meshgate"]["metadata"]["labels"], {"team": "own"})
            for name in "bc":
                metadata = {"name": name, "namespace": "meshgate-system", "labels": {"team": "edge"}, "annotations": {"note": "a"}}
                self.assertEqual(objects[f"Secret/{name}"]["metadata"], metadata)

    def test_a_broken_object_is_named(self) -> None:
        for broken in ("kind: [", "kind: Secret", {"apiVersion": "v1"}):
            self.assertIn("extraObjects[1]", helm(values={"extraObjects": ["", broken]}).stderr)


class Warnings(unittest.TestCase):
    def test_a_released_value_without_an_effect_is_named_but_accepted(self) -> None:
        for key, values in {
            "enabled": {"enabled": False},
            "global.imageRegistri": {"global": {"imageRegistri": "mirror.example"}},
            "global.imageRegistry": {"global": {"imageRegistry": "https://mirror.example"}},
            "global.imagePullSecrets": {"global": {"imagePullSecrets": [{"secret": "a"}]}},
            "commonLabels.app.kubernetes.io/part-of": {"commonLabels": {"app.kubernetes.io/part-of": "platform"}},
            "gateway.podLabels.app.kubernetes.io/name": {"gateway": {"podLabels": {"app.kubernetes.io/name": "edge"}}},
            "gateway.maxSurge": {"gateway": {"maxSurge": 2, "updateStrategy": {"rollingUpdate": {"maxSurge": 3}}}},
            "gateway.config.kubernetes.mesh": {"gateway": {"config": {"kubernetes": {"mesh": False}}}},
            "reconciler.config.trustedProxies": {"reconciler": {"config": {"trustedProxies": ["10.0.0.0/8"]}}},
            "issuerSecret": {"issuerSecret": "a", "reconciler": {"config": {"kubernetes": {"issuerSecret": "b"}}}},
            "parameters.http3": {"parameters": {"http3": True}},
            "gateway.drainSeconds": {"gateway": {"drainSeconds": 43201}, "ambient": {"enabled": True}},
        }.items():
            with self.subTest(key):
                self.assertEqual([one.split()[0] for one in warnings(helm(values=values))], [key])

    def test_sound_values_have_none(self) -> None:
        config = {"config": {"maxHeaderBytes": 2048, "kubernetes": {"mesh": False}}}
        for values in (
            {},
            merged(EVERYTHING, {"gateway": config | {"drainSeconds": 43200}, "reconciler": config}),
            {"gateway": {"drainSeconds": 86400}, "global": {"imageRegistry": None, "imagePullSecrets": {}}},
        ):
            self.assertEqual(warnings(helm(values=values)), [], json.dumps(values))
