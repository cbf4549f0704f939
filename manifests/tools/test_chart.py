"""Tests the Helm chart and the kustomization without a cluster. `.ci/chart` runs it, and it runs the other test_chart_*.py."""

import difflib
import functools
import json
import pathlib
import re
import sys
import unittest
from typing import Any

import values_reference
import yaml
from generate import VERSION, generated
from rendering import GATEWAY, GATEWAY_API, HELPER, HOOK, RECONCILER, Objects, chart, config, helm, kustomize, merged, pod
from sources import ALERTS, CHART, MANIFESTS, alert_rules

# Each component, and the values that stand for it. A cluster's lack of CRDs stands for ingress-only.
COMPONENTS: dict[str, dict[str, Any]] = {
    "alerts": {"alerts": {"enabled": True}},
    "ambient": {"ambient": {"enabled": True}},
    "dashboards": {"dashboards": {"enabled": True}},
    "host": {"addresses": {"mode": "host"}},
    "ingress-only": {},
    "low-ports": {"lowPorts": {"enabled": True}},
    "mesh": {"mesh": {"enabled": True}},
    "openshift": {"openshift": {"enabled": True}, "ambient": yaml.safe_load((CHART / "presets/openshift.yaml").read_text())["ambient"]},
    "pod-monitor": {"podMonitor": {"enabled": True}},
    "pool": {"addresses": {"mode": "pool", "ranges": ["10.97.1.0/24"], "announced": True}},
    "scale-to-zero": {"scaleToZero": {"enabled": True}},
    "selinux": {"selinux": {"enabled": True}},
    "service-monitor": {"serviceMonitor": {"enabled": True}},
    "socket-buffers": {"gateway": {"raiseSocketBuffers": True}},
    "startup-taint": {"ambient": {"startupTaint": True}},
}
# The components that work only after others.
NEEDS = {"startup-taint": ["ambient"]}


def comparable(objects: Objects) -> str:
    """Removes the differences that have no effect, and the annotation that keeps the CRDs."""
    pod(objects)["initContainers"].sort(key=lambda container: container["name"])
    if HELPER in objects:
        pod(objects, HELPER)["volumes"].sort(key=lambda volume: volume["name"])
    for one in objects.values():
        if one["kind"] == "ConfigMap":
            one["data"] = {name: yaml.safe_load(text) for name, text in one["data"].items()}
        if one["kind"] in ("FlowSchema", "GatewayClass", "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"):
            one["metadata"].pop("namespace", None)  # kustomize does not know that it is cluster-scoped.
        if one["metadata"].get("annotations") == {"helm.sh/resource-policy": "keep"}:
            del one["metadata"]["annotations"]
    text = json.dumps([objects[key] for key in sorted(objects)], indent=1, sort_keys=True)
    for key in objects:
        if key.startswith("ConfigMap/"):
            name = key.removeprefix("ConfigMap/")
            text = text.replace(name, name.rsplit("-", 1)[0] + "-HASH")
    return text


def move_address_mode(objects: Objects) -> None:
    """Moves the address mode from the variable that a component sets to the configuration file, where the chart has it."""
    variables = pod(objects, RECONCILER)["containers"][0]["env"]
    for variable in [one for one in variables if one["name"] == "MESHGATE_GATEWAY_ADDRESSES"]:
        variables.remove(variable)
        data = next(one["data"] for key, one in objects.items() if key.startswith("ConfigMap/meshgate-reconciler-config"))
        mode = {"kubernetes": {"gatewayAddresses": yaml.safe_load(variable["value"])}}
        data["reconciler.yaml"] = yaml.safe_dump(merged(yaml.safe_load(data["reconciler.yaml"]), mode))


class SameObjects(unittest.TestCase):
    def check(self, *components: str) -> None:
        values = functools.reduce(merged, (COMPONENTS[one] for one in components), {})
        apis = () if "ingress-only" in components else (GATEWAY_API,)
        expected = kustomize(*components)
        del expected["Namespace/meshgate-system"]  # Helm needs it before it can store a release.
        move_address_mode(expected)
        # The one intended difference in effect. The comments at both probes give the reasons.
        pod(expected)["containers"][0]["readinessProbe"]["httpGet"]["path"] = "/readyz/0.3"
        sides = [comparable(one).splitlines() for one in (expected, chart("--no-hooks", values=values, apis=apis))]
        difference = "\n".join(difflib.unified_diff(sides[0], sides[1], "kustomization", "chart", lineterm=""))
        if difference:
            self.fail(difference)

    def test_by_default(self) -> None:
        self.check()

    def test_with_each_component(self) -> None:
        for folder in sorted((MANIFESTS / "components").iterdir()):
            with self.subTest(folder.name):
                self.check(*NEEDS.get(folder.name, []), folder.name)

    def test_with_components_together(self) -> None:
        self.check("pool", "mesh", "selinux", "openshift", "service-monitor", "alerts", "dashboards")
        self.check("host", "mesh", "ambient", "startup-taint", "scale-to-zero", "socket-buffers", "selinux", "openshift")

    def test_generated_files_are_current(self) -> None:
        for file, contents in generated().items():
            self.assertTrue(file.read_text() == contents, f"{file} is out of date: run .ci/chart --update")

    def test_the_reference_needs_a_description_of_every_value(self) -> None:
        values = (CHART / "values.yaml").read_text()
        for removed, error in (("  # The number of reconcilers.\n", "no comment above reconciler.replicas"), ("  replicas: 2\n", "lacks reconciler.replicas")):
            with self.assertRaisesRegex(ValueError, error):
                values_reference.page(values.replace(removed, ""))


class Upgrades(unittest.TestCase):
    def test_nothing_blocks_the_surge(self) -> None:
        objects = kustomize("service-monitor")
        self.assertEqual(objects[GATEWAY]["spec"]["updateStrategy"]["rollingUpdate"], {"maxSurge": 1, "maxUnavailable": 0})
        container = pod(objects)["containers"][0]
        self.assertNotIn("ports", container)
        self.assertIn("exec", container["startupProbe"])
        self.assertEqual(container["readinessProbe"]["httpGet"]["port"], 15020)
        self.assertEqual(objects["Service/meshgate-metrics"]["spec"]["ports"][0]["targetPort"], 15020)

    def test_the_first_release_can_answer_the_probe_of_the_kustomization(self) -> None:
        self.assertEqual(pod(kustomize())["containers"][0]["readinessProbe"]["httpGet"]["path"], "/readyz")

    def test_nothing_blocks_the_surge_of_helpers(self) -> None:
        objects = kustomize("ambient")
        self.assertEqual(objects[HELPER]["spec"]["updateStrategy"]["rollingUpdate"], {"maxSurge": 1, "maxUnavailable": 0})
        self.assertNotIn("ports", pod(objects, HELPER)["containers"][0])

    def test_max_surge_changes_only_its_own_strategy(self) -> None:
        for key, workload in (("gateway", GATEWAY), ("ambient.helper", HELPER)):
            for surge in (3, "10%", "100%"):
                with self.subTest(key=key, surge=surge):
                    expected = chart(values=COMPONENTS["ambient"])
                    expected[workload]["spec"]["updateStrategy"]["rollingUpdate"]["maxSurge"] = surge
                    self.assertEqual(chart(f"--set={key}.maxSurge={surge}", values=COMPONENTS["ambient"]), expected)

    def test_a_max_surge_of_zero_is_refused_with_the_reason(self) -> None:
        for surge in (0, "0%", -1):
            section = {"maxSurge": surge}
            for key, values in (("gateway", {"gateway": section}), ("ambient.helper", {"ambient": {"helper": section}})):
                with self.subTest(key=key, surge=surge):
                    for result in (helm(values=values), helm(f"--set={key}.maxSurge={surge}")):
                        self.assertNotEqual(result.returncode, 0)
                        self.assertIn(f"{key}.maxSurge is {surge}, but must be at least 1 or 1%", result.stderr)

    def test_values_of_a_chart_without_max_surge_still_work(self) -> None:
        absent = chart("--set=gateway.maxSurge=null,ambient.helper.maxSurge=null", values=COMPONENTS["ambient"])
        self.assertEqual(absent, chart(values=COMPONENTS["ambient"]))

    def test_the_grace_period_covers_the_drain(self) -> None:
        objects = chart("--set=gateway.drainSeconds=14400", values={"gateway": {"drainLeadSeconds": 45}})
        file = config(objects, "gateway.yaml", GATEWAY)
        self.assertEqual((file["drainLeadSeconds"], file["drainSeconds"]), (45, 14400))
        self.assertEqual(pod(objects)["terminationGracePeriodSeconds"], 14455)

    def test_the_reconcilers_grace_period_covers_their_lead(self) -> None:
        objects = chart("--set=reconciler.drainLeadSeconds=60")
        self.assertEqual(config(objects, "reconciler.yaml", RECONCILER)["drainLeadSeconds"], 60)
        self.assertEqual(pod(objects, RECONCILER)["terminationGracePeriodSeconds"], 74)

    def test_the_reconcilers_configuration_does_not_roll_gateways(self) -> None:
        for before, after in (
            (kustomize(), kustomize(merge=("meshgate-reconciler-config", "reconciler.yaml"))),
            (chart(), chart("--set=reconciler.config.kubernetes.mesh=false")),
        ):
            self.assertEqual(before[GATEWAY], after[GATEWAY])
            self.assertNotEqual(before[RECONCILER], after[RECONCILER])

    def test_the_gateways_configuration_rolls_them(self) -> None:
        self.assertNotEqual(chart()[GATEWAY], chart("--set=gateway.config.http3=true")[GATEWAY])

    def test_an_overlay_may_merge_either_file_into_meshgate_config(self) -> None:
        for file, workload in (("gateway.yaml", GATEWAY), ("reconciler.yaml", RECONCILER)):
            self.assertEqual(config(kustomize(merge=("meshgate-config", file)), file, workload), {"debugHeaders": True})

    def test_an_uninstall_keeps_the_crds_and_the_ca(self) -> None:
        objects = chart()
        crds = [one for one in objects.values() if one["kind"] == "CustomResourceDefinition"]
        self.assertEqual([one["metadata"]["annotations"]["helm.sh/resource-policy"] for one in crds], ["keep"] * 4)
        self.assertFalse({one["kind"] for one in objects.values()} & {"Secret", "Namespace"})

    def test_the_admission_policies_fail_closed_and_survive_a_reinstall(self) -> None:
        objects = chart("--namespace=edge")
        guards = [one for one in objects.values() if one["kind"].startswith("ValidatingAdmissionPolicy")]
        self.assertEqual([one["metadata"]["annotations"]["helm.sh/resource-policy"] for one in guards], ["keep"] * 6)
        rollback = objects["ValidatingAdmissionPolicy/rollback.meshgate.dev"]["spec"]
        upgrade = objects["ValidatingAdmissionPolicy/upgrade.meshgate.dev"]["spec"]
        self.assertEqual([rollback["failurePolicy"], upgrade["failurePolicy"]], ["Fail", "Fail"])
        # base/rollback-guard.yaml says why most kinds of parameter are unsafe.
        self.assertNotIn("paramKind", rollback)
        self.assertEqual(upgrade["paramKind"]["kind"], "Pod")
        reference = objects["ValidatingAdmissionPolicyBinding/meshgate-upgrade"]["spec"]["paramRef"]
        self.assertEqual(reference["namespace"], "edge")
        self.assertEqual(reference["selector"], objects[RECONCILER]["spec"]["selector"])
        self.assertNotIn("namespace", objects["ValidatingAdmissionPolicyBinding/meshgate-older-reconciler"]["spec"]["paramRef"])


class Values(unittest.TestCase):
    def test_pod_settings_reach_their_workload(self) -> None:
        requirement = {"key": "pool", "operator": "In", "values": ["edge"]}
        variable = {"name": "MESHGATE_LOG", "value": "debug"}
        settings = {
            "resources": {"limits": {"memory": "2Gi"}},
            "nodeSelector": {"edge": "true"},
            "nodeRequirements": [requirement],
            "tolerations": [{"key": "edge", "operator": "Exists"}],
            "podLabels": {"team": "a", "app.kubernetes.io/name": "other"},
            "podAnnotations": {"note": "{{ .Release.Name }}: text"},
            "env": [variable],
        }
        default = chart()
        for section, workload, other in (("gateway", GATEWAY, RECONCILER), ("reconciler", RECONCILER, GATEWAY)):
            objects = chart(values={section: settings})
            self.assertEqual(objects[other], default[other])
            metadata, spec = objects[workload]["spec"]["template"]["metadata"], pod(objects, workload)
            self.assertEqual(metadata["labels"], default[workload]["spec"]["template"]["metadata"]["labels"] | {"team": "a"})
            self.assertEqual(metadata["annotations"], settings["podAnnotations"])
            self.assertEqual(spec["nodeSelector"], {"kubernetes.io/os": "linux", "edge": "true"})
            self.assertEqual(spec["tolerations"], settings["tolerations"])
            terms = spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"]
            self.assertEqual([term["matchExpressions"][-1] for term in terms], [requirement])
            self.assertEqual(spec["containers"][0]["resources"]["limits"], {"memory": "2Gi"})
            self.assertIn(variable, spec["containers"][0]["env"])

    def test_every_container_has_the_image(self) -> None:
        digest = "sha256:" + 64 * "a"
        for image, expected in (({"tag": 20270101}, "r.example/m:20270101"), ({"digest": digest}, f"r.example/m@{digest}")):
            image |= {"repository": "r.example/m", "pullPolicy": "Never", "pullSecrets": ["pull"]}
            objects = chart(values={"image": image, **COMPONENTS["pool"]})
            for spec in (pod(objects), pod(objects, RECONCILER)):
                containers = spec["containers"] + spec.get("initContainers", [])
                self.assertEqual({(one["image"], one["imagePullPolicy"]) for one in containers}, {(expected, "Never")})
                self.assertEqual(spec["imagePullSecrets"], [{"name": "pull"}])

    def test_another_namespace(self) -> None:
        switches = ",".join(f"{one}.enabled=true" for one in ("serviceMonitor", "alerts", "dashboards", "openshift"))
        objects = chart("--namespace=edge", f"--set={switches},parameters.accessLog=false")
        self.assertNotIn("meshgate-system", json.dumps(objects))
        self.assertEqual(config(objects, "reconciler.yaml", RECONCILER)["kubernetes"], {"namespace": "edge"})

    def test_each_class_refers_to_its_merged_parameters(self) -> None:
        objects = chart("--set=parameters.timeouts.idle=9s,parameters.accessLog=true,ingressClass.parameters.accessLog=false")
        for key, field, logged in (("GatewayClass/meshgate", "parametersRef", True), ("IngressClass/meshgate", "parameters", False)):
            parameters = objects[f"GatewayParameters/{objects[key]['spec'][field]['name']}"]
            self.assertEqual(parameters["spec"], {"timeouts": {"idle": "9s"}, "accessLog": logged})

    def test_parameters_without_the_gateway_api(self) -> None:
        objects = chart("--set=parameters.accessLog=false", apis=())
        self.assertEqual([key for key in objects if key.startswith("Gateway")], ["GatewayParameters/meshgate-ingresses"])

    def test_classes_and_crds_can_be_switched(self) -> None:
        self.assertIn("GatewayClass/edge", chart("--set=gatewayClass.create=true,gatewayClass.name=edge", apis=()))
        annotations = chart("--set=ingressClass.default=true")["IngressClass/meshgate"]["metadata"]["annotations"]
        self.assertEqual(annotations, {"ingressclass.kubernetes.io/is-default-class": "true"})
        objects = chart("--set=gatewayClass.create=false,ingressClass.create=false,crds.install=false")
        self.assertFalse({one["kind"] for one in objects.values()} & {"GatewayClass", "IngressClass", "CustomResourceDefinition"})


class ApiAccess(unittest.TestCase):
    def verbs(self, objects, spec):
        """What the roles of a pod's service account allow."""
        account = spec["serviceAccountName"]
        roles = [one["roleRef"] for one in objects.values() if any(it["name"] == account for it in one.get("subjects", []))]
        return {verb for role in roles for rule in objects[f"{role['kind']}/{role['name']}"]["rules"] for verb in rule["verbs"]}

    def test_the_gateway_has_no_access_to_the_api(self) -> None:
        objects = chart(values=COMPONENTS["ambient"])
        spec = pod(objects)
        self.assertEqual(self.verbs(objects, spec), set())
        self.assertIs(spec["automountServiceAccountToken"], False)
        sources = [it for volume in spec["volumes"] for it in volume.get("projected", {}).get("sources", [])]
        self.assertEqual([it["serviceAccountToken"]["audience"] for it in sources if "serviceAccountToken" in it], ["meshgate"])

    def test_the_flow_schema_follows_the_roles_unless_it_is_switched(self) -> None:
        for settings, expected in (("rbac.create=false", False), ("rbac.create=false,flowSchema.create=true", True), ("flowSchema.create=false", False)):
            self.assertEqual("FlowSchema/meshgate-leader-election" in chart(f"--set={settings}"), expected, settings)

    def test_the_helper_only_reads(self) -> None:
        objects = chart(values=COMPONENTS["ambient"])
        self.assertEqual(self.verbs(objects, pod(objects, HELPER)), {"get"})


class Ambient(unittest.TestCase):
    def test_the_gateway_gains_no_privilege(self) -> None:
        for others in ((), ("mesh",)):
            before, after = (pod(kustomize(*more, *others))["containers"][0] for more in ((), ("ambient",)))
            self.assertEqual(before["securityContext"], after["securityContext"])
            self.assertCountEqual(after["env"], [*before["env"], {"name": "MESHGATE_AMBIENT", "value": "true"}])

    def test_reconcilers_are_never_enrolled(self) -> None:
        objects = chart("--set=ambient.enabled=true,reconciler.podLabels.meshgate\\.dev/mesh=strict")
        self.assertEqual(objects[RECONCILER]["spec"]["template"]["metadata"]["labels"]["meshgate.dev/mesh"], "off")

    def test_helpers_follow_the_gateways(self) -> None:
        image = {"repository": "r.example/m", "pullSecrets": ["pull"]}
        values = {"image": image, "gateway": {"nodeSelector": {"edge": "true"}}, **COMPONENTS["ambient"]}
        objects = chart("--namespace=edge", values=values)
        for field in ("nodeSelector", "affinity", "tolerations", "imagePullSecrets"):
            self.assertEqual(pod(objects, HELPER)[field], pod(objects)[field])
        self.assertEqual(pod(objects, HELPER)["containers"][0]["image"], f"r.example/m:{VERSION}")
        self.assertNotIn("meshgate-system", json.dumps(objects))

    def test_presets_name_the_cni_folders(self) -> None:
        for preset, expected in (
            ("k3s", ("/var/lib/rancher/k3s/agent/etc/cni/net.d", "/var/lib/rancher/k3s/data/cni")),
            ("openshift", ("/etc/kubernetes/cni/net.d", "/var/lib/cni/bin")),
            ("gke", ("/etc/cni/net.d", "/home/kubernetes/bin")),
        ):
            spec = pod(chart(f"--values={CHART}/presets/{preset}.yaml", values=COMPONENTS["ambient"]), HELPER)
            folders = {one["name"]: one["hostPath"]["path"] for one in spec["volumes"]}
            self.assertEqual((folders["cni-conf"], folders["cni-bin"]), expected)

    def test_bypassed_policies_can_be_accepted(self) -> None:
        spec = pod(chart("--set=ambient.enabled=true,ambient.acceptBypassedPolicies=true"), RECONCILER)
        self.assertIn({"name": "MESHGATE_ACCEPT_BYPASSED_POLICIES", "value": "true"}, spec["containers"][0]["env"])

    def test_single_policies_can_be_accepted(self) -> None:
        names = ["ciliumnetworkpolicies.cilium.io/shop/allow-dns", "globalnetworkpolicies.projectcalico.org/default.deny"]
        spec = pod(chart(values={"ambient": {"enabled": True, "acceptedPolicies": names}}), RECONCILER)
        self.assertIn({"name": "MESHGATE_ACCEPTED_POLICIES", "value": ",".join(names)}, spec["containers"][0]["env"])

    def test_every_pod_tolerates_the_startup_taint(self) -> None:
        own = {"tolerations": [{"key": "edge", "operator": "Exists"}]}
        objects = chart(values={"ambient": {"enabled": True, "startupTaint": True}, "gateway": own, "reconciler": own})
        taint = {"key": "meshgate.dev/not-ready", "operator": "Exists", "effect": "NoSchedule"}
        for workload in (GATEWAY, HELPER, RECONCILER, HOOK):
            self.assertEqual(pod(objects, workload)["tolerations"], [*own["tolerations"], taint])

    def test_a_further_key_of_the_startup_taint_is_tolerated_and_removed(self) -> None:
        key = "startup-taint.cluster-autoscaler.kubernetes.io/meshgate"
        objects = chart(values={"ambient": {"enabled": True, "startupTaint": True, "startupTaintKey": key}})
        for workload in (GATEWAY, HELPER, RECONCILER, HOOK):
            self.assertEqual([one["key"] for one in pod(objects, workload)["tolerations"][-2:]], ["meshgate.dev/not-ready", key])
        self.assertEqual(config(objects, "reconciler.yaml", RECONCILER)["kubernetes"]["startupTaintKey"], key)

    def test_only_the_startup_taint_lets_anyone_change_nodes(self) -> None:
        for taint, expected in ((False, {"get", "list", "watch"}), (True, {"get", "list", "watch", "patch"})):
            objects = chart(values={"ambient": {"enabled": True, "startupTaint": taint}})
            rules = [rule for one in objects.values() for rule in one.get("rules", []) if "nodes" in rule["resources"]]
            self.assertEqual({verb for rule in rules for verb in rule["verbs"]}, expected)

    def test_exclusions_reach_the_gateways(self) -> None:
        rendered = chart("--set=ambient.enabled=true,ambient.excludeOutbound={10.20.0.0/16,5432,[fd00::/64]:53/udp}")
        files = {name: text for one in rendered.values() for name, text in one.get("data", {}).items()}
        excluded = ["10.20.0.0/16", "5432", "[fd00::/64]:53/udp"]
        self.assertEqual(yaml.safe_load(files["gateway.yaml"])["ambient"], {"excludeOutbound": excluded})

    def test_without_the_cni_plugin(self) -> None:
        spec = pod(chart("--set=ambient.enabled=true,ambient.cni.enabled=false"), HELPER)
        self.assertNotIn("cni", json.dumps(spec))
        self.assertEqual(spec["containers"][0]["securityContext"]["capabilities"]["add"], ["SYS_ADMIN", "NET_ADMIN", "NET_RAW"])


class ScaleToZero(unittest.TestCase):
    NEEDED = {(kind, verb) for kind in ("deployments", "statefulsets") for verb in ("list", "watch")} | {
        ("deployments/scale", "patch"), ("statefulsets/scale", "patch")}

    def granted(self, role, group):
        rules = [rule for rule in role["rules"] if group in rule["apiGroups"]]
        return {(resource, verb) for rule in rules for resource in rule["resources"] for verb in rule["verbs"]}

    def test_only_the_switch_lets_reconcilers_see_and_scale_workloads(self) -> None:
        for values, expected in (({}, set()), (COMPONENTS["scale-to-zero"], self.NEEDED)):
            self.assertEqual(self.granted(chart(values=values)["ClusterRole/meshgate-reconciler"], "apps"), expected)

    def test_with_a_list_of_namespaces_the_permissions_are_limited_to_it(self) -> None:
        objects = chart(values={"watchNamespaces": ["shop"], **COMPONENTS["scale-to-zero"]})
        everywhere, served = objects["ClusterRole/meshgate-reconciler"], objects["Role/meshgate-reconciler-watch"]
        self.assertEqual(self.granted(served, "apps"), self.NEEDED)
        self.assertIn(("events", "create"), self.granted(served, ""))
        self.assertIn(("serviceimports", "watch"), self.granted(served, "multicluster.x-k8s.io"))
        self.assertIn(("inferencepools/status", "update"), self.granted(served, "inference.networking.k8s.io"))
        self.assertEqual(self.granted(everywhere, "apps") | self.granted(everywhere, "multicluster.x-k8s.io"), set())
        self.assertNotIn(("events", "create"), self.granted(everywhere, ""))

    def test_the_switch_does_not_roll_gateways(self) -> None:
        self.assertEqual(chart(values=COMPONENTS["scale-to-zero"])[GATEWAY], chart()[GATEWAY])

    def test_the_configuration_key_is_refused_because_it_grants_nothing(self) -> None:
        result = helm("--set=reconciler.config.kubernetes.scaleToZero=true")
        self.assertNotEqual(result.returncode, 0)
        self.assertIn("scaleToZero", result.stderr)

    def test_values_of_a_chart_without_it_still_work(self) -> None:
        self.assertEqual(chart("--set=scaleToZero=null"), chart())


class Monitoring(unittest.TestCase):
    def test_the_rule_is_the_plain_file(self) -> None:
        self.assertEqual(chart(values=COMPONENTS["alerts"])["PrometheusRule/meshgate"]["spec"], yaml.safe_load(ALERTS.read_text()))

    def test_alerts_can_be_adapted(self) -> None:
        values = {
            "enabled": True,
            "labels": {"release": "prometheus"},
            "alertLabels": {"team": "edge"},
            "disabled": ["MeshgateTunnelOnTCP"],
            "runbookBaseUrl": "https://git.example/main/",
        }
        rule = chart(values={"alerts": values})["PrometheusRule/meshgate"]
        self.assertEqual(rule["metadata"]["labels"]["release"], "prometheus")
        expected = yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]
        expected.remove(alert_rules()["MeshgateTunnelOnTCP"])
        for alert in (one for one in expected if "alert" in one):
            alert["labels"]["team"] = "edge"
            alert["annotations"]["runbook_url"] = "https://git.example/main/" + alert["annotations"]["runbook_url"]
        self.assertEqual(rule["spec"]["groups"][0]["rules"], expected)

    def test_dashboards_can_be_placed(self) -> None:
        values = {"enabled": True, "namespace": "grafana", "labels": {"grafana_dashboard": "edge"}, "annotations": {"folder": "a"}}
        objects = chart(values={"dashboards": values})
        for name in ("routes", "mesh", "fleet"):
            one = objects[f"ConfigMap/meshgate-dashboard-{name}"]
            self.assertEqual((one["metadata"]["namespace"], one["metadata"]["annotations"]), ("grafana", {"folder": "a"}))
            self.assertEqual(one["metadata"]["labels"]["grafana_dashboard"], "edge")
            self.assertEqual(json.loads(one["data"][f"meshgate-{name}.json"])["uid"], f"meshgate-{name}")

    def test_values_of_a_chart_without_them_still_work(self) -> None:
        self.assertEqual(chart("--set=alerts=null,dashboards=null"), chart())

    def test_helpers_are_not_scraped(self) -> None:
        objects = kustomize("ambient", "service-monitor")
        (drop,) = (one for one in objects["ServiceMonitor/meshgate"]["spec"]["endpoints"][0]["relabelings"] if one["action"] == "drop")
        self.assertEqual(drop["regex"], objects[HELPER]["spec"]["template"]["metadata"]["labels"]["app.kubernetes.io/name"])

    def test_both_gateway_pods_of_a_node_are_one_target(self) -> None:
        rules = [{"action": "drop", "sourceLabels": ["__name__"], "regex": ".*_bucket"}]
        objects = chart(values={"serviceMonitor": {"enabled": True, "metricRelabelings": rules}})
        (endpoint,) = objects["ServiceMonitor/meshgate"]["spec"]["endpoints"]
        self.assertEqual([one["targetLabel"] for one in endpoint["relabelings"] if one["regex"] == "meshgate-gateway"], ["pod", "container"])
        self.assertEqual(endpoint["metricRelabelings"], rules)

    def test_the_pod_monitor_keeps_one_target_of_each_peer(self) -> None:
        rules = [{"action": "drop", "sourceLabels": ["__name__"], "regex": ".*_bucket"}]
        monitor = {"enabled": True, "metricRelabelings": rules, "labels": {"release": "prometheus"}}
        objects = chart(values={"podMonitor": monitor, "ports": {"metrics": 9020}, **COMPONENTS["ambient"]})
        self.assertEqual(objects["PodMonitor/meshgate"]["metadata"]["labels"]["release"], "prometheus")
        (endpoint,) = objects["PodMonitor/meshgate"]["spec"]["podMetricsEndpoints"]
        self.assertEqual(endpoint["metricRelabelings"], rules)
        addresses = [one["replacement"] for one in endpoint["relabelings"] if one.get("targetLabel") == "__address__"]
        self.assertEqual(addresses, ["$1:9020", "[$1]:9020"])
        (keep,) = (one["regex"] for one in endpoint["relabelings"] if one["action"] == "keep")
        for workload in (GATEWAY, RECONCILER):
            spec = pod(objects, workload)
            found = [f"{one['name']};{port.get('name', '')}" for one in spec["containers"] + spec.get("initContainers", []) for port in one.get("ports", [{}])]
            self.assertEqual(sum(bool(re.fullmatch(keep, one)) for one in found), 1, found)


class Presets(unittest.TestCase):
    def test_each_has_its_effect(self) -> None:
        aws = "service.beta.kubernetes.io/aws-load-balancer-"
        services = ("GatewayParameters/meshgate-gateways", "GatewayParameters/meshgate-ingresses")
        effects = {
            "aks": (services, '"service.beta.kubernetes.io/azure-load-balancer-tcp-idle-timeout": "30"'),
            "eks": (services, f'"{aws}scheme": "internet-facing"'),
            "eks-auto": (services, '"loadBalancerClass": "eks.amazonaws.com/nlb"'),
            "gke": (services, '"loadBalancerClass": "networking.gke.io/l4-regional-external"'),
            "k3s": (("IngressClass/meshgate",), 'is-default-class": "true"'),
            "openshift": (("Role/meshgate-gateway-scc", "Role/meshgate-reconciler-scc"), '"verbs": ["use"]'),
            "selinux": ((GATEWAY,), '"type": "spc_t"'),
        }
        for preset in sorted((CHART / "presets").iterdir()):
            with self.subTest(preset.name):
                objects, (keys, text) = chart(f"--values={preset}"), effects[preset.stem]
                for key in keys:
                    self.assertIn(text, json.dumps(objects[key]))

    def test_own_annotations_add_to_a_preset(self) -> None:
        own = {"ingressClass": {"parameters": {"service": {"name": "ingress", "annotations": {"team": "a"}}}}}
        objects = chart(f"--values={CHART}/presets/eks.yaml", values=own)
        gateways, ingresses = (objects[f"GatewayParameters/meshgate-{one}"]["spec"]["service"] for one in ("gateways", "ingresses"))
        self.assertNotIn("team", gateways["annotations"])
        self.assertEqual(ingresses, gateways | {"name": "ingress", "annotations": gateways["annotations"] | {"team": "a"}})


if __name__ == "__main__":
    suite = unittest.defaultTestLoader.discover(str(pathlib.Path(__file__).parent), "test_chart*.py")
    outcome = unittest.TextTestRunner().run(suite)
    failed = len({getattr(test, "test_case", test).id() for test, _ in outcome.failures + outcome.errors})
    print(f"{outcome.testsRun - failed} passed, {failed} failed")
    sys.exit(failed > 0)
