"""Tests the ways in which the chart reaches a cluster: as a dependency, through GitOps tools, and by Helm itself."""

import json
import pathlib
import shutil
import subprocess
import tempfile
import unittest

import yaml
from fake_api import FakeApi
from rendering import GATEWAY, HELPER, KUSTOMIZE, chart, helm, parse, pod, warnings
from sources import CHART

RELEASED_VALUES = pathlib.Path(__file__).parent / "testdata/values-0.2.0.yaml"
CRD = "CustomResourceDefinition/gatewayparameters.meshgate.dev"
PARAMETERS = "GatewayParameters/meshgate-ingresses"


class WithFolder(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))


class Templates(WithFolder):
    def make_parent(self) -> None:
        shutil.copytree(CHART, self.folder / "charts/meshgate")
        dependency = {"name": "meshgate", "version": "*", "condition": "meshgate.enabled"}
        parent = {"apiVersion": "v2", "name": "platform", "version": "9.0.0", "appVersion": "9", "dependencies": [dependency]}
        (self.folder / "Chart.yaml").write_text(json.dumps(parent))

    def test_as_a_dependency(self) -> None:
        self.make_parent()
        own = {"enabled": True, "ambient": {"enabled": True}, "alerts": {"enabled": True}, "parameters": {"accessLog": False}}
        self.assertEqual(chart(folder=self.folder, values={"global": {"team": "a"}, "meshgate": own}), chart(values=own))
        self.assertEqual(chart("--set=meshgate.enabled=false", "--include-crds", folder=self.folder), {})

    def test_the_globals_of_a_parent_apply_and_those_of_other_charts_do_no_harm(self) -> None:
        self.make_parent()
        shared = {"imageRegistry": "mirror.example", "imagePullSecrets": [{"name": "pull"}]}
        result = helm(folder=self.folder, values={"global": shared | {"storageClass": "fast", "image": {"tag": 1}}})
        self.assertEqual(parse(result), chart(values={"image": {"registry": "mirror.example", "pullSecrets": ["pull"]}}))
        self.assertEqual(warnings(result), [])
        result = helm(folder=self.folder, values={"global": {"imageRegistry": ["a"], "imagePullSecrets": [None, ["a"], {"name": {}}]}})
        self.assertEqual(parse(result), chart())
        self.assertEqual([one.split()[0] for one in warnings(result)], ["global.imageRegistry", "global.imagePullSecrets"])
        # Helm itself drops a map that would replace the default, and says so.
        result = helm(folder=self.folder, values={"global": {"imageRegistry": {"url": "a"}}})
        self.assertEqual(parse(result), chart())
        self.assertIn("imageRegistry", result.stderr + "".join(warnings(result)))

    def test_kustomize_accepts_the_output_with_crds(self) -> None:
        output = helm("--include-crds", "--set=ambient.enabled=true,parameters.accessLog=false")
        (self.folder / "all.yaml").write_text(output.stdout)
        (self.folder / "kustomization.yaml").write_text("resources: [all.yaml]")
        objects = parse(subprocess.run([*KUSTOMIZE, str(self.folder)], capture_output=True, text=True, timeout=120))
        self.assertEqual(objects, chart("--set=ambient.enabled=true,parameters.accessLog=false"))
        self.assertIn(CRD, objects)
        self.assertNotIn("annotations", objects[PARAMETERS]["metadata"])

    def test_reused_values_get_the_new_defaults(self) -> None:
        """`--reuse-values` replaces the chart's defaults with those of the installed release."""
        shutil.copytree(CHART, self.folder / "chart")
        shutil.copy(RELEASED_VALUES, self.folder / "chart/values.yaml")
        switches = ",".join(f"{key}.enabled=true" for key in ("ambient", "serviceMonitor", "alerts", "dashboards", "openshift"))
        for arguments in ((), (f"--set={switches}",)):
            self.assertEqual(chart(*arguments, folder=self.folder / "chart"), chart(f"--values={RELEASED_VALUES}", *arguments))

    def test_the_default_request_yields_to_a_lower_limit(self) -> None:
        resources = pod(chart("--set=gateway.resources.limits.memory=128Mi"))["containers"][0]["resources"]
        self.assertEqual(resources["requests"]["memory"], "128Mi")


class Releases(WithFolder):
    """Runs Helm against a fake API server, which stores objects but runs nothing."""

    def setUp(self) -> None:
        super().setUp()
        if subprocess.check_output(["helm", "version", "--short"], text=True).startswith("v3"):
            self.skipTest("the fake API server cannot apply the patches of Helm 3")
        self.api = self.enterContext(FakeApi(self.folder))

    def run_helm(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        timeout = [] if arguments[0] == "get" else ["--timeout=60s"]
        command = ["helm", f"--kubeconfig={self.api.kubeconfig}", "--namespace=edge", *timeout, *arguments]
        return subprocess.run(command, env=self.api.environment, capture_output=True, text=True, timeout=120)

    def release(self, *arguments: str) -> str:
        result = self.run_helm("upgrade", "--install", "blue", str(CHART), *arguments)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout

    def test_a_first_install_has_its_parameters_and_the_next_revision_adopts_them(self) -> None:
        self.release("--set=parameters.timeouts.idle=1s")
        self.assertEqual(self.api.objects[PARAMETERS]["spec"], {"timeouts": {"idle": "1s"}})
        self.assertEqual(self.api.objects[CRD]["metadata"]["annotations"]["meta.helm.sh/release-name"], "blue")
        self.release("--set=parameters.timeouts.idle=2s")
        self.assertEqual(self.api.objects[PARAMETERS]["spec"], {"timeouts": {"idle": "2s"}})
        result = self.run_helm("rollback", "blue", "1")
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertEqual(self.api.objects[PARAMETERS]["spec"], {"timeouts": {"idle": "1s"}})

    def test_hooks_that_need_a_cluster_get_the_common_values_and_the_notes_warn(self) -> None:
        values = "--set=commonAnnotations.team=a,global.imageRegistry=mirror.example,global.imagePullSecrets={pull},enabled=false"
        hooks = {}
        for idle in ("1s", "2s"):
            self.assertIn("Warning: enabled is false", self.release(values, f"--set=parameters.timeouts.idle={idle}"))
            hooks |= parse(self.run_helm("get", "hooks", "blue"))
        self.assertIn(PARAMETERS, hooks)
        self.assertEqual({one["metadata"]["annotations"].get("team") for one in hooks.values()}, {"a"})
        spec = pod(hooks, "Job/meshgate-apply-values")
        self.assertEqual(spec["imagePullSecrets"], [{"name": "pull"}])
        self.assertRegex(spec["containers"][0]["image"], "^mirror.example/meshgate:")

    def test_a_job_checks_an_adoption_only_if_it_changes_the_parameters(self) -> None:
        self.release("--set=parameters.timeouts.idle=1s")
        self.assertNotIn("post-upgrade,post-rollback", self.release("--set=parameters.timeouts.idle=1s", "--dry-run=server"))
        self.assertNotIn("Job/meshgate-apply-values", self.api.created)
        self.release("--set=parameters.timeouts.idle=2s")
        self.assertIn("Job/meshgate-apply-values", self.api.created)
        self.assertEqual([key for key in self.api.objects if key.endswith("/meshgate-apply-values")], [])

    def test_a_crd_that_an_older_chart_gave_to_another_release_is_left_alone(self) -> None:
        crd = yaml.safe_load((CHART / "files/crd-parameters.yaml").read_text())
        del crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"]["trustedHops"]
        crd["metadata"]["annotations"] = {"meta.helm.sh/release-name": "meshgate", "meta.helm.sh/release-namespace": "meshgate-system"}
        self.api.objects[CRD] = crd
        self.release()
        self.assertIn("meta.helm.sh/release-name=blue", self.release("--set=parameters.accessLog=false"))
        self.assertIs(self.api.objects[CRD], crd)
        result = self.run_helm("upgrade", "blue", str(CHART), "--set=parameters.trustedHops=1")
        self.assertIn("parameters.trustedHops", result.stderr)

    def test_under_a_quota_for_memory_limits_the_helper_gets_the_gateways(self) -> None:
        quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "team"}, "spec": {"hard": {"limits.memory": "64Gi"}}}
        self.api.objects["ResourceQuota/team"] = quota
        self.release("--set=ambient.enabled=true")
        limits = [pod(self.api.objects, key)["containers"][0]["resources"]["limits"] for key in (GATEWAY, HELPER)]
        self.assertEqual(limits, [{"memory": "1Gi"}] * 2)

    def test_an_uninstall_runs_the_job_and_leaves_only_the_crds_and_their_guards(self) -> None:
        self.release()
        result = self.run_helm("uninstall", "blue")
        self.assertEqual(result.returncode, 0, result.stderr)
        self.assertIn("Job/meshgate-remove-services", self.api.created)
        kept = {"Namespace", "CustomResourceDefinition", "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"}
        self.assertEqual({one["kind"] for one in self.api.objects.values()}, kept)

    def test_only_an_install_that_has_not_succeeded_spares_the_services_of_an_earlier_one(self) -> None:
        for name, annotations in (("web-meshgate", {"meshgate.dev/gateway": "shop/web"}), ("cart", {})):
            metadata = {"namespace": "shop", "name": name, "annotations": annotations}
            self.api.objects[f"Service/{name}"] = {"apiVersion": "v1", "kind": "Service", "metadata": metadata}
        # No pod becomes ready here.
        self.assertNotEqual(self.run_helm("install", "blue", str(CHART), "--wait=legacy", "--timeout=1s").returncode, 0)
        self.assertEqual(self.api.objects["ConfigMap/meshgate-kept-services"]["data"], {"services": "shop/web-meshgate"})
        self.assertIn("configMapKeyRef: {name: meshgate-kept-services", self.run_helm("get", "hooks", "blue").stdout)
        self.assertEqual(self.run_helm("uninstall", "blue").returncode, 0)
        self.assertIn("IngressClass/meshgate", self.api.objects)
        self.release()
        self.assertNotIn("ConfigMap/meshgate-kept-services", self.api.objects)
