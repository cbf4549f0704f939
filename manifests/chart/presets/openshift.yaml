# OpenShift. Open meshgate's ports between the nodes first. See docs/platforms/openshift.md.
openshift:
  enabled: true
selinux:
  enabled: true
ambient:
  cni:
    confDir: /etc/kubernetes/cni/net.d
    binDir: /var/lib/cni/bin
