# Nodes that enforce SELinux with containerd, such as RKE2 or k3s on RHEL. See docs/platforms/selinux.md.
selinux:
  enabled: true
