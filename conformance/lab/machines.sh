# shellcheck shell=bash
# Machines: a machine is a set of namespaces held by one process (machine-init.sh)
# and a cgroup /$prefix/<name> that holds every process of it.

# cgroup v1 has one folder per controller (and often an empty v2 tree, `unified`,
# where runc makes its cgroups too); v2 has a single one.
cgroup_roots() {
  if [[ -e /sys/fs/cgroup/cgroup.controllers ]]; then echo /sys/fs/cgroup
  else find /sys/fs/cgroup -mindepth 1 -maxdepth 1 -type d; fi
}
# A hierarchy every process joins: memory (v1) or the unified one (v2).
accounting_cgroup() { [[ -e /sys/fs/cgroup/cgroup.controllers ]] && echo "/sys/fs/cgroup/$prefix" || echo "/sys/fs/cgroup/memory/$prefix"; }

# In v2 a cgroup has only the controllers that each of its ancestors passes on, and the kubelet
# refuses a root without them. Those ancestors may hold no process, so services are leaves.
delegate_controllers() { # MACHINE
  local folder
  [[ -e /sys/fs/cgroup/cgroup.controllers ]] || return 0
  for folder in /sys/fs/cgroup{,"/$prefix","/$prefix/$1"}; do
    mkdir -p "$folder"
    sed -E 's/[^ ]+/+&/g' "$folder/cgroup.controllers" >"$folder/cgroup.subtree_control" ||
      die "cannot enable the controllers of $folder; in a container, first move its processes to a cgroup below that"
  done
}
join_cgroup() { # MACHINE/SERVICE : moves the calling subshell
  local root
  for root in $(cgroup_roots); do
    mkdir -p "$root/$prefix/$1"
    case $root in */cpuset) ;; # v1 cpuset must be filled in first; runc does it for pods
      *) echo "$BASHPID" > "$root/$prefix/$1/cgroup.procs" ;;
    esac
  done
}
pids_of() { # CGROUP : all its processes, below it too
  find "$(accounting_cgroup)/$1" -name cgroup.procs -exec cat {} + 2>/dev/null || true
}
machine_pid() { # MACHINE : the process id, as seen from here, of its process 1
  local pid
  for pid in $(pids_of "$1/init"); do
    if grep -q '^NSpid:.*[[:space:]]1$' "/proc/$pid/status" 2>/dev/null; then echo "$pid"; return; fi
  done
  return 1
}
namespaces="--mount --net --pid --uts --ipc"
enter() { # MACHINE COMMAND...
  local pid; pid=$(machine_pid "$1") || { echo "machine $1 is down" >&2; return 1; }; shift
  nsenter --target "$pid" $namespaces -- "$@"
}
netns() { # MACHINE COMMAND... : this file system, the machine's network
  local pid; pid=$(machine_pid "$1") || { echo "machine $1 is down" >&2; return 1; }; shift
  nsenter --target "$pid" --net -- "$@"
}
boot_machine() { # MACHINE
  machine_pid "$1" >/dev/null && return
  mkdir -p "$state/$1/log"
  delegate_controllers "$1"
  ( join_cgroup "$1/init"
    exec setsid unshare --fork --mount-proc --propagation private $namespaces \
      "$here/lab/machine-init.sh" "$1" "$state/$1" "$rp_filter" ) </dev/null >"$state/$1/log/init.log" 2>&1 8>&- &
  wait_for 10 enter "$1" test -e /run/booted
}

# A service is a daemon in a machine (or only in those of its namespaces that `spaces`
# names); its log is $state/MACHINE/log/SERVICE.log.
start_service() { # MACHINE SERVICE COMMAND...
  local machine=$1 service=$2 pid; shift 2
  service_running "$machine" "$service" && return
  pid=$(machine_pid "$machine")
  ( join_cgroup "$machine/$service"
    PATH=$bin:$PATH exec setsid nsenter --target "$pid" ${spaces:-$namespaces} -- \
      sh -c 'echo $$ >"/run/$0.pid"; exec "$@"' "$service" "$@"
  ) </dev/null >>"$state/$machine/log/$service.log" 2>&1 8>&- &
}
service_running() { enter "$1" sh -c 'kill -0 "$(cat "/run/$0.pid")"' "$2" 2>/dev/null; }
service_stopped() { ! service_running "$@"; }
stop_service() { # MACHINE SERVICE [SIGNAL] : only its main process, as systemd's KillMode=process
  enter "$1" sh -c 'kill -"$1" "$(cat "/run/$0.pid")"' "$2" "${3:-TERM}"
  wait_for 30 service_stopped "$1" "$2"
}
kill_machines() { # [MACHINE] : all without argument; safe to repeat
  local pids attempt root
  for attempt in {1..50}; do
    pids=$(pids_of "${1:-}")
    [[ -n $pids ]] || break
    kill -9 $pids 2>/dev/null || true
    sleep 0.1
  done
  [[ -z $pids ]] || die "these processes do not die: $pids"
  for root in $(cgroup_roots); do wait_for 10 remove_cgroups "$root/$prefix/${1:-}"; done
}
remove_cgroups() { [[ ! -d $1 ]] || find "$1" -depth -type d -exec rmdir {} +; }
cpu_seconds() {
  local v1=/sys/fs/cgroup/cpuacct/$prefix/cpuacct.usage
  if [[ -e $v1 ]]; then awk '{print $1 / 1e9}' "$v1"
  else awk '/^usage_usec/ {print $2 / 1e6}' "/sys/fs/cgroup/$prefix/cpu.stat"; fi
}
