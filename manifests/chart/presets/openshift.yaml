# OpenShift. Open meshgate's ports between the nodes first. See docs/platforms/openshift.md.
openshift:
  enabled: true
selinux:
  enabled: true
