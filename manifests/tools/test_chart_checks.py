"""Tests that the chart refuses wrong values by their key, and accepts those at the limits."""

import re
import unittest

from rendering import chart, helm

# Arguments of --set, and the words that the error must have in this order.
WRONG = {
    "gatway.drainSeconds=1": "gatway",
    "gateway.drainSecond=1": "gateway drainSecond",
    "gateway.drainSeconds=-1": "gateway drainSeconds",
    "gateway.drainSeconds=4m": "gateway drainSeconds",
    "gateway.drainSeconds=null": "gateway drainSeconds",
    "gateway.maxSurge=101%": "gateway maxSurge",
    "gateway.maxSurge=1.5": "gateway maxSurge",
    "ambient.helper.maxSurge=all": "ambient helper maxSurge",
    "gateway.resources.limits.memory=1GB": "gateway resources limits memory",
    "gateway.resources.limit.memory=1Gi": "gateway resources limit",
    "gateway.nodeSelector.edge=true": "gateway nodeSelector",
    "gateway.tolerations[0].operator=Any": "gateway tolerations operator",
    "gateway.config.trustedProxy={10.0.0.0/8}": "gateway config trustedProxy",
    "gateway.config.trustedProxies={10.0.0.0/33}": "gateway config trustedProxies",
    "gateway.config.accessLog=false": "gateway config accessLog",
    "gateway.config.drainSeconds=9": "gateway config drainSeconds",
    "gateway.config.traces.share=0": "gateway config traces endpoint",
    "gateway.config.capture.failClosed=true": "gateway.config.capture mesh.enabled",
    "reconciler.replicas=0": "reconciler replicas",
    "reconciler.config.kubernetes.lease.durationSeconds=5": "reconciler.config.kubernetes.lease durationSeconds",
    "reconciler.config.kubernetes.lease.retryMilliseconds=4000": "reconciler.config.kubernetes.lease retryMilliseconds",
    "addresses.mode=hosts": "addresses mode",
    "addresses.mode=pool": "addresses ranges",
    "addresses.ranges={10.0.0.0/24}": "addresses ranges",
    "addresses.serviceType=Node": "addresses serviceType",
    "ambient.cni.binDir=opt/cni": "ambient cni binDir",
    "ambient.excludeOutbound={db.example}": "ambient excludeOutbound",
    "gateway.config.ambient.socket=/run/a": "gateway config ambient",
    "alerts.disabled={PeerDown}": "alerts disabled",
    "alerts.runbookBaseUrl=git.example": "alerts runbookBaseUrl",
    "alerts.alertLabels.on-call=a": "on-call",
    "dashboards.label.a=b": "dashboards label",
    "mesh.enabled=yes": "mesh enabled",
    "image.architectures={x86}": "image architectures",
    "gatewayClass.parameters.service.name=web": "gatewayClass.parameters.service.name",
    "parameters.service.loadBalancerSourceRanges={office}": "parameters service loadBalancerSourceRanges",
    "gatewayClass.create=maybe": "gatewayClass create",
    "parameters.service.type=Balancer": "parameters service type",
    "ingressClass.parameters.service.annotation.a=b": "ingressClass parameters service annotation",
    "gateway.config.maxHeaderBytes=1023": "gateway config maxHeaderBytes",
    "gateway.config.maxHeaderBytes=131073": "gateway config maxHeaderBytes",
    "gateway.config.memoryLimitBytes=16777215": "gateway config memoryLimitBytes",
    "gateway.config.lowPortOffset=65536": "gateway config lowPortOffset",
    "gateway.config.upstreamIdleSeconds=4294967296": "gateway config upstreamIdleSeconds",
    "gateway.config.trustedProxies={fd00:1/64}": "gateway config trustedProxies",
    "gateway.config.trustedProxies={10.01.0.0/16}": "gateway config trustedProxies",
    "gateway.config.extraAddresses={224.0.0.1}": "gateway config extraAddresses",
    "gateway.config.accessLog=json": "gateway config accessLog",
    "gateway.config.accessLog=/var/log/access.log": "gateway.config.accessLog",
    "gateway.config.kubernetes.join=reconciler:15445": "gateway config kubernetes join",
    "gateway.config.kubernetes.lease.durationSeconds=5": "gateway.config.kubernetes.lease durationSeconds",
    "gateway.config.traces.endpoint=http://a b": "gateway config traces endpoint",
    "mesh.enabled=true,gateway.config.capture.port=0": "gateway config capture port",
    "mesh.enabled=true,gateway.config.capture.addresses={127.0.0.2}": "gateway config capture addresses",
    "mesh.enabled=true,gateway.config.capture.addresses={10.0.0.1,10.0.0.2}": "gateway.config.capture.addresses",
    "reconciler.config.capture.port=1": "reconciler.config.capture",
    "reconciler.config.kubernetes.publish.nodeAddresses=None": "reconciler.config.kubernetes.publish.addresses",
    "reconciler.config.kubernetes.publish.addresses={10.0.0.256}": "reconciler config kubernetes publish addresses",
    "addresses.targetPorts=30000-20000": "addresses.targetPorts",
    "addresses.targetPorts=60000-70000": "addresses.targetPorts",
    "ambient.enabled=true,ambient.excludeOutbound={10.20.0.5/16}": "ambient.excludeOutbound",
    "ambient.enabled=true,ambient.excludeOutbound={[fd00::1/64]:53}": "ambient.excludeOutbound",
    "ambient.enabled=true,ambient.excludeOutbound={10.0.0.1:90-80}": "ambient.excludeOutbound",
    "ambient.enabled=true,ambient.excludeOutbound={70000/udp}": "ambient.excludeOutbound",
    "ambient.acceptedPolicies={shop/allow-dns}": "ambient acceptedPolicies",
    "ambient.acceptedPolicies={ciliumnetworkpolicy.cilium.io/shop/allow-dns}": "ambient acceptedPolicies",
    "ambient.startupTaint=true": "ambient.startupTaint ambient.enabled",
    "ambient.enabled=true,ambient.startupTaint=true,ambient.cni.enabled=false": "ambient.startupTaint ambient.cni.enabled",
    "ambient.enabled=true,ambient.startupTaintKey=a.example/b": "ambient.startupTaintKey ambient.startupTaint=true",
    "ambient.enabled=true,ambient.startupTaint=true,ambient.startupTaintKey=a.example/b:NoSchedule": "ambient startupTaintKey",
    "ambient.enabled=true,ambient.startupTaint=true,ambient.startupTaintKey=node.kubernetes.io/not-ready": "ambient.startupTaintKey",
    "podMonitor.enabled=true,serviceMonitor.enabled=true": "podMonitor.enabled serviceMonitor.enabled",
    "http3.enabled=true,reconciler.config.http3=false": "reconciler.config.http3",
    "ports.tunnel=443": "ports tunnel",
    "ports.sync=15443": "ports.sync ports.tunnel",
    "ports.metrics=20001": "ports.metrics addresses.targetPorts",
    "gateway.updateStrategy.type=OnDelete": "gateway.updateStrategy.type",
    "gateway.updateStrategy.rollingUpdate.maxUnavailable=1": "gateway.updateStrategy.rollingUpdate.maxUnavailable",
    "ambient.helper.updateStrategy.rollingUpdate.maxSurge=0": "ambient.helper.updateStrategy.rollingUpdate.maxSurge",
    "gateway.env[0].name=MESHGATE_HANDOVER": "gateway.env MESHGATE_HANDOVER",
    "gateway.env[0].name=MESHGATE_TRIAL_SECONDS": "gateway.env gateway.trialSeconds",
    "gateway.env[0].name=MESHGATE_RESUME_SECONDS,gateway.env[0].value=2m": "gateway.env MESHGATE_RESUME_SECONDS 2m",
    "gateway.env[0].name=MESHGATE_NO_CRASH_PROTECTION,gateway.env[0].value=yes": "gateway.env MESHGATE_NO_CRASH_PROTECTION yes",
    "reconciler.updateStrategy.type=Recreate": "reconciler.updateStrategy.type",
    "reconciler.updateStrategy.rollingUpdate.maxUnavailable=100%": "reconciler.updateStrategy.rollingUpdate.maxUnavailable",
    "reconciler.replicas=1,reconciler.updateStrategy.rollingUpdate.maxSurge=0": "reconciler.updateStrategy.rollingUpdate.maxSurge",
    "reconciler.minReadySeconds=600": "reconciler minReadySeconds",
    "gateway.resources.limits.memory=512m": "gateway.resources.limits.memory",
    "gateway.resources.requests.memory=2Gi": "gateway.resources.limits.memory 2Gi",
    "reconciler.resources.limits.cpu=50m": "reconciler.resources.limits.cpu",
    "gateway.extraVolumes[0].name=state": "gateway.extraVolumes state",
    "reconciler.extraVolumeMounts[0].name=ca,reconciler.extraVolumeMounts[0].mountPath=/ca": "reconciler.extraVolumeMounts ca",
    "gateway.extraVolumeMounts[0].name=run,gateway.extraVolumeMounts[0].mountPath=/run/meshgate/": "gateway.extraVolumeMounts",
    "revisionHistoryLimit=-1": "revisionHistoryLimit",
    "image.registry=https://r.example": "image registry",
    "commonAnnotations.replicas=2": "commonAnnotations replicas",
    "commonAnnotations.helm\\.sh/hook=pre-install": "commonAnnotations helm.sh/hook",
    "gateway.dnsPolicy=None": "gateway.dnsPolicy gateway.dnsConfig.nameservers",
    "gateway.extraContainers[0].name=own,gateway.extraContainers[0].image=a": "gateway own already",
    "gateway.extraContainers[0].name=a,gateway.extraContainers[0].image=a,gateway.extraContainers[0].ports[0].containerPort=80": "gateway ports",
    "reconciler.podDisruptionBudget.minAvailable=1,reconciler.podDisruptionBudget.maxUnavailable=1": "minAvailable maxUnavailable",
    "podMonitor.enabled=true,podMonitor.scrapeTimeout=1m": "podMonitor.scrapeTimeout 15s",
    "serviceMonitor.enabled=true,serviceMonitor.interval=1m,serviceMonitor.scrapeTimeout=1m1ms": "serviceMonitor.scrapeTimeout",
    "commonLabels.team=a b": "commonLabels team",
    "extraGatewayClasses[0].name=meshgate": "extraGatewayClasses name gatewayClass",
    "extraGatewayClasses[0].name=a,extraGatewayClasses[0].parameters.service.name=a": "extraGatewayClasses parameters.service.name",
    "ingressClass.default=true,extraIngressClasses[0].name=a,extraIngressClasses[0].default=true": "extraIngressClasses default",
    "parameters.service.name=web,extraIngressClasses[0].name=a": "extraIngressClasses parameters.service.name",
}


class Checks(unittest.TestCase):
    def test_a_wrong_value_names_its_key(self) -> None:
        for setting, words in WRONG.items():
            with self.subTest(setting):
                result = helm(f"--set={setting}")
                self.assertNotEqual(result.returncode, 0)
                self.assertRegex(result.stderr, r"\b" + r"\b.*\b".join(map(re.escape, words.split())) + r"\b")

    def test_a_malformed_address_names_its_key_and_the_form(self) -> None:
        for key, form in {
            "addresses.ranges[0]": "an IP address or a CIDR range",
            "extraGatewayClasses[0].parameters.proxyProtocol.from[0]": "an IP address or a CIDR range",
            "parameters.service.loadBalancerIP": "an IP address,",
            "gateway.config.extraAddresses[0]": "a unicast IP address",
            "gateway.config.kubernetes.join": "an IP address and a port",
            "reconciler.config.kubernetes.publish.addresses[0]": "an IP address or a host name",
            "ambient.excludeOutbound[0]": "a CIDR range, ports or both",
        }.items():
            with self.subTest(key):
                values = {
                    "addresses": {"mode": "pool", "ranges": ["10.97.1.0/24"]},
                    "ambient": {"enabled": True},
                    "extraGatewayClasses": [{"name": "a", "parameters": {"proxyProtocol": {"mode": "Required", "from": ["::1"]}}}],
                }
                result = helm(f"--set={key}=10.0.0.1/99", values=values)
                self.assertIn(f'{key} is "10.0.0.1/99", but must be {form}', result.stderr)
                self.assertLess(len(result.stderr), 400)

    def test_values_at_the_limits_are_accepted(self) -> None:
        ranges = ["0.0.0.0/0", "::/0", "::1", "fd00:1:2:3:4:5:6:7/128", "fd00:1:2:3:4:5:6::", "::ffff:10.0.0.0/104"]
        excluded = ["10.20.128.0/17", "fd00:a:8000::/33", "::/0", "fd00::1", "[fd00::/64]:1-65535/udp", "10.0.0.0/8:53", "53/udp", 65535]
        for header, memory, log in ((1024, 0, "Stdout"), (131072, 16 << 20, "/logs/access.log"), (4096, 8 << 30, "/dev/stdout")):
            gateway = {
                "config": {"maxHeaderBytes": header, "memoryLimitBytes": memory, "accessLog": log, "trustedProxies": ranges},
                "extraVolumes": [{"name": "logs", "emptyDir": {}}],
                "extraVolumeMounts": [{"name": "logs", "mountPath": "/logs/"}],
                "resources": {"requests": {"cpu": 0.5, "memory": 1 << 30}, "limits": {"cpu": "500m"}},
            }
            chart(values={"gateway": gateway, "ambient": {"enabled": True, "excludeOutbound": excluded}})
