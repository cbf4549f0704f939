"""Tests the values that shape workloads, classes and roles."""

import json
import unittest

import yaml
from rendering import GATEWAY, HELPER, HOOK, RECONCILER, chart, config, containers, helm, merged, pod
from sources import CHART, MANIFESTS

EVERYTHING = {
    "addresses": {"mode": "pool", "ranges": ["10.97.1.0/24"]},
    "ambient": {"enabled": True, "startupTaint": True},
    "gateway": {"raiseSocketBuffers": True},
    "parameters": {"accessLog": False},
    **{key: {"enabled": True} for key in ("alerts", "dashboards", "openshift", "serviceMonitor")},
}
QUOTA = "ResourceQuota/meshgate-critical-pods"


class Metadata(unittest.TestCase):
    def test_labels_reach_every_object_and_no_selector(self) -> None:
        objects = chart(values=EVERYTHING | {"commonLabels": {"team": "edge", "app.kubernetes.io/name": "other"}})
        pods = [objects[key]["spec"]["template"] for key in (GATEWAY, RECONCILER, HELPER, HOOK)]
        for one in [*objects.values(), *pods]:
            self.assertEqual(one["metadata"]["labels"]["team"], "edge")
            self.assertIn("app.kubernetes.io/version", one["metadata"]["labels"])
            self.assertNotRegex(json.dumps(one.get("spec", {}).get("selector")), "team|version|other")
        self.assertNotIn("other", [one["metadata"]["labels"]["app.kubernetes.io/name"] for one in pods])

    def test_the_namespace_can_differ_from_the_releases(self) -> None:
        self.assertEqual(chart("--set=namespaceOverride=edge", values=EVERYTHING), chart("--namespace=edge", values=EVERYTHING))


class Workloads(unittest.TestCase):
    def test_shared_settings_reach_each_workload(self) -> None:
        settings = {
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": 0}},
            "minReadySeconds": 60,
            "priorityClassName": "edge",
            "dnsPolicy": "Default",
            "extraVolumes": [{"name": "ca", "configMap": {"name": "ca"}}],
            "extraVolumeMounts": [{"name": "ca", "mountPath": "/etc/ca"}],
        }
        sections = {GATEWAY: {"gateway": settings}, RECONCILER: {"reconciler": settings}, HELPER: {"ambient": {"helper": settings}}}
        default = chart(values=EVERYTHING)
        for workload, values in sections.items():
            objects = chart(values=merged(EVERYTHING, values))
            self.assertEqual([key for key in sections if objects[key] != default[key]], [workload])
            spec, own = objects[workload]["spec"], pod(objects, workload)
            strategy = spec["strategy" if workload == RECONCILER else "updateStrategy"]
            self.assertEqual(strategy["rollingUpdate"], {"maxSurge": "25%", "maxUnavailable": 0})
            self.assertEqual((spec["minReadySeconds"], own["priorityClassName"], own["dnsPolicy"]), (60, "edge", "Default"))
            self.assertEqual(own["volumes"][-1:], settings["extraVolumes"])
            self.assertEqual(own["containers"][0]["volumeMounts"][-1:], settings["extraVolumeMounts"])

    def test_an_affinity_keeps_the_node_requirements_in_each_term(self) -> None:
        required = "requiredDuringSchedulingIgnoredDuringExecution"
        terms = [{"matchExpressions": [{"key": key, "operator": "Exists"}]} for key in ("a", "b")]
        spread = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
        affinity = {"nodeAffinity": {required: {"nodeSelectorTerms": terms}}, "podAntiAffinity": {required: []}}
        objects = chart(values={"reconciler": {"affinity": affinity, "topologySpreadConstraints": [spread]}})
        spec = pod(objects, RECONCILER)
        rendered = spec["affinity"]["nodeAffinity"][required]["nodeSelectorTerms"]
        keys = [[one["key"] for one in term["matchExpressions"]] for term in rendered]
        self.assertEqual(keys, [["kubernetes.io/arch", "a"], ["kubernetes.io/arch", "b"]])
        self.assertEqual(spec["affinity"]["podAntiAffinity"], affinity["podAntiAffinity"])
        self.assertEqual(spec["topologySpreadConstraints"], [spread | {"labelSelector": objects[RECONCILER]["spec"]["selector"]}])
        self.assertEqual(pod(objects, HOOK)["affinity"], {"nodeAffinity": spec["affinity"]["nodeAffinity"]})

    def test_the_quota_covers_the_system_classes_in_use(self) -> None:
        objects = chart("--set=reconciler.priorityClassName=system-cluster-critical", values=EVERYTHING)
        self.assertEqual({pod(objects, key)["priorityClassName"] for key in (GATEWAY, HELPER)}, {"system-node-critical"})
        (scope,) = objects[QUOTA]["spec"]["scopeSelector"]["matchExpressions"]
        self.assertCountEqual(scope["values"], ["system-node-critical", "system-cluster-critical"])
        self.assertNotIn(QUOTA, chart("--set=criticalPodsQuota.create=false"))
        objects = chart("--set=gateway.priorityClassName=")
        self.assertNotIn(QUOTA, objects)
        self.assertNotIn("priorityClassName", pod(objects))

    def test_three_values_give_every_container_what_a_quota_demands(self) -> None:
        self.assertNotIn("limits", pod(chart(values=EVERYTHING), HELPER)["containers"][0]["resources"])
        limits = {"resources": {"limits": {"cpu": 2, "memory": "2Gi"}}}
        found = containers(chart(values=merged(EVERYTHING, {"gateway": limits, "reconciler": limits, "ambient": {"helper": limits}})))
        self.assertEqual(len(found), 7)
        for container in found:
            self.assertEqual(container["resources"]["requests"].keys(), {"cpu", "memory"})
            self.assertEqual(container["resources"]["limits"], limits["resources"]["limits"])

    def test_only_raising_the_socket_buffers_is_privileged(self) -> None:
        privileged = [one["args"] for one in containers(chart(values=EVERYTHING)) if one["securityContext"].get("privileged")]
        self.assertEqual(privileged, [["raise-socket-buffers"]])


class Peers(unittest.TestCase):
    def test_no_default_port_is_left(self) -> None:
        ports = {"tunnel": 9443, "sync": 9444, "join": 9445, "admin": 9000, "metrics": 9020}
        objects = chart(values={"ports": ports, "serviceMonitor": {"enabled": True}})
        self.assertNotRegex(json.dumps(objects), r"\b15(443|444|445|000|020)\b")
        self.assertEqual(config(objects, "gateway.yaml", GATEWAY)["ports"], ports)
        self.assertEqual(config(objects, "reconciler.yaml", RECONCILER)["ports"], ports)
        for key in (GATEWAY, RECONCILER):
            self.assertEqual(objects[key]["spec"]["template"]["metadata"]["annotations"], {"meshgate.dev/admin-port": "9000"})

    def test_only_reconcilers_get_the_issuer(self) -> None:
        objects = chart("--set=issuerSecret=company")
        self.assertEqual(config(objects, "reconciler.yaml", RECONCILER)["kubernetes"]["issuerSecret"], "company")
        self.assertNotIn("issuerSecret", config(objects, "gateway.yaml", GATEWAY)["kubernetes"])

    def test_one_switch_turns_on_http3_for_all_peers(self) -> None:
        for key in ("http3.enabled", "gateway.config.http3", "reconciler.config.http3"):
            objects = chart(f"--set={key}=true")
            self.assertTrue(config(objects, "gateway.yaml", GATEWAY)["http3"])
            self.assertTrue(config(objects, "reconciler.yaml", RECONCILER)["http3"])


class Classes(unittest.TestCase):
    def test_a_public_and_an_internal_class(self) -> None:
        internal = [{"name": "internal", "parameters": {"service": {"annotations": {"scheme": "internal"}}}}]
        shared = {"service": {"annotations": {"scheme": "public", "team": "a"}}}
        objects = chart(values={"parameters": shared, "extraGatewayClasses": internal, "extraIngressClasses": internal})
        for kind, field in (("GatewayClass", "parametersRef"), ("IngressClass", "parameters")):
            for name, scheme in (("meshgate", "public"), ("internal", "internal")):
                parameters = objects[f"GatewayParameters/{objects[f'{kind}/{name}']['spec'][field]['name']}"]
                self.assertEqual(parameters["spec"]["service"]["annotations"], {"scheme": scheme, "team": "a"})

    def test_the_guides_example(self) -> None:
        example = (MANIFESTS.parent / "docs/guides/internal-class.md").read_text().split("```")[1].removeprefix("yaml")
        objects = chart(f"--values={CHART}/presets/eks.yaml", values=yaml.safe_load(example))
        for kind in ("gateways", "ingresses"):
            self.assertIn("internet-facing", json.dumps(objects[f"GatewayParameters/meshgate-{kind}"]))
            self.assertNotIn("internet-facing", json.dumps(objects[f"GatewayParameters/meshgate-{kind}-internal"]))


class Roles(unittest.TestCase):
    def test_without_roles_the_accounts_stay(self) -> None:
        objects = chart("--set=rbac.create=false", values=EVERYTHING)
        self.assertEqual([key for key in objects if "Role" in key], [])
        for workload in (GATEWAY, RECONCILER, HELPER, HOOK):
            self.assertIn(f"ServiceAccount/{pod(objects, workload)['serviceAccountName']}", objects)

    def test_teams_read_every_kind_but_write_only_policies(self) -> None:
        objects = chart()
        kinds = [one["spec"]["names"]["plural"] for one in objects.values() if one["kind"] == "CustomResourceDefinition"]
        self.assertCountEqual(objects["ClusterRole/meshgate-view"]["rules"][0]["resources"], kinds)
        edit = objects["ClusterRole/meshgate-edit"]
        self.assertEqual([rule["resources"] for rule in edit["rules"]], [["authorizationpolicies", "egresspolicies", "routepolicies"]])
        self.assertNotIn("rbac.authorization.k8s.io/aggregate-to-view", edit["metadata"]["labels"])
        self.assertNotIn("aggregate-to", json.dumps(chart("--set=rbac.aggregate=false")))


class WatchNamespaces(unittest.TestCase):
    def permissions(self, role: str, *arguments: str) -> set[tuple[str, str]]:
        return {(verb, resource) for rule in chart(*arguments)[role]["rules"] for verb in rule["verbs"] for resource in rule["resources"]}

    def test_secrets_and_writes_move_from_the_cluster_role_to_roles(self) -> None:
        for ambient in ("false", "true"):
            values = f"--set=watchNamespaces={{shop}},ambient.enabled={ambient}"
            cluster = self.permissions("ClusterRole/meshgate-reconciler", values)
            namespaced = self.permissions("Role/meshgate-reconciler-watch", values)
            self.assertEqual(cluster ^ namespaced, self.permissions("ClusterRole/meshgate-reconciler"))
            self.assertFalse({resource for _, resource in cluster} & {"secrets", "configmaps"})
            written = {resource for verb, resource in cluster if verb not in ("get", "list", "watch")}
            self.assertEqual(written, {"gatewayclasses/status", "xmeshes/status", "tokenreviews"})
            self.assertEqual(("list", "services") in cluster, ambient == "true")

    def test_the_own_namespace_is_watched_once(self) -> None:
        expected = ["123", "meshgate-system"]
        for names in (["123"], ["meshgate-system", "123", "123"]):
            values = {"watchNamespaces": names}
            metadata = [one["metadata"] for one in yaml.safe_load_all(helm("--show-only=templates/rbac.yaml", values=values).stdout)]
            self.assertEqual([one["namespace"] for one in metadata if one["name"] == "meshgate-reconciler-watch"], expected * 2)
            self.assertEqual(config(chart(values=values), "reconciler.yaml", RECONCILER)["kubernetes"]["watchNamespaces"], expected)

    def test_patterns_and_a_list_without_roles_are_refused(self) -> None:
        for value in ("watchNamespaces={team-*}", "watchNamespaces=shop", "reconciler.config.kubernetes.watchNamespaces={shop}"):
            self.assertIn("watchNamespaces", helm(f"--set={value}").stderr)


class Uninstall(unittest.TestCase):
    def test_the_job_needs_nothing_that_is_deleted_before_it(self) -> None:
        objects = chart("--namespace=edge", "--set=image.pullSecrets={pull}")
        hooks = {key: one["metadata"]["annotations"] for key, one in objects.items() if key.endswith("/meshgate-remove-services")}
        self.assertEqual([one["helm.sh/hook"] for one in hooks.values()], ["post-delete"] * 6)
        self.assertEqual([key for key, one in hooks.items() if one["helm.sh/hook-weight"] != "0"], [HOOK])
        spec = pod(objects, HOOK)
        self.assertFalse(spec.keys() & {"priorityClassName", "volumes"})
        self.assertEqual(spec["imagePullSecrets"], [{"name": "pull"}])
        self.assertEqual(spec["containers"][0]["args"], ["remove-services", "--deployment", "edge/meshgate-reconciler"])
        labels = objects[HOOK]["spec"]["template"]["metadata"]["labels"]
        self.assertEqual(labels["meshgate.dev/mesh"], "off")
        self.assertNotIn("app.kubernetes.io/part-of", labels)

    def test_load_balancers_can_be_kept(self) -> None:
        keeping = chart("--set=keepLoadBalancers=true")
        self.assertEqual(keeping["IngressClass/meshgate"]["metadata"].pop("annotations"), {"helm.sh/resource-policy": "keep"})
        self.assertEqual(keeping, chart("--no-hooks"))
