#!/busybox sh
# shellcheck shell=dash
# Process 1 of the guest. Its root is the host's, read-only, below a layer in memory that takes all writes.
set -eu
/busybox mkdir -p /bin /host /layer /new
/busybox --install -s /bin
for module in /modules/*; do insmod "$module"; done

mount -t 9p -o ro,trans=virtio,version=9p2000.L,cache=loose,msize=512000 host /host
mount -t tmpfs -o mode=755 layer /layer
mkdir /layer/upper /layer/work
mount -t overlay -o lowerdir=/host,upperdir=/layer/upper,workdir=/layer/work root /new

mount -t proc proc /new/proc
mount -t sysfs sysfs /new/sys
mount -t cgroup2 -o nsdelegate,memory_recursiveprot cgroup2 /new/sys/fs/cgroup
mount -t devtmpfs devtmpfs /new/dev
mkdir -p /new/dev/pts /new/dev/shm /new/guest
mount -t devpts -o ptmxmode=666 devpts /new/dev/pts
mount -t tmpfs tmpfs /new/dev/shm
mount -t tmpfs -o mode=755 tmpfs /new/run
mount -t tmpfs -o mode=755 tmpfs /new/guest
cp /busybox /job.json /start /new/guest

# The shell stays, to reap orphans.
exec switch_root /new /guest/busybox sh -c '/guest/busybox sh /guest/start; /guest/busybox poweroff -f'
