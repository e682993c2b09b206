#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Boots a machine of kubernetes_lab.py. It is process 1 of the machine's namespaces, and starts in
# the machine's folder, which has the configuration files. Arguments: name, address, zone.
set -euo pipefail
[ $$ = 1 ] || { echo "this script must run in namespaces of its own" >&2; exit 1; }
NAME="$1" ADDRESS="$2" ZONE="$3" LAB="$(dirname "$PWD")"

# The machine can write only to the folder of the lab.
mount_file_systems() {
  mount --bind "$LAB" "$LAB"
  cd "$LAB/$NAME"
  mkdir -p lib log
  mount --bind lib /var/lib
  mount --bind log /var/log
  mount -t tmpfs tmpfs /run
  mount -o remount,bind,ro /
  export HOME="$PWD" TMPDIR=/run
}

# In the machine's cgroup namespace, each hierarchy begins at the machine's own cgroup.
mount_cgroups() {
  local controllers
  umount --recursive /sys
  mount -t sysfs -o ro sysfs /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  for controllers in $(cut -d: -f2 /proc/self/cgroup); do
    mount --mkdir -t cgroup -o "${controllers/name=/none,name=}" cgroup \
      "/sys/fs/cgroup/${controllers#name=}"
  done
}

# These settings have no namespace. The kubelet insists on its values, so it is shown files instead.
protect_kernel_settings() {
  local folder setting
  for folder in /proc/sys/{fs,kernel,vm}; do mount --bind -o ro "$folder" "$folder"; done
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
                 kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${setting#*=}" >"/run/${setting##*/}"
    mount --bind "/run/${setting##*/}" "/proc/sys/${setting%=*}"
  done
}

start_kubernetes() {
  local image
  containerd --config containerd.toml >>containerd.log 2>&1 &
  until ctr version >/dev/null 2>&1; do sleep 1; done
  if [ ! -e has-images ]; then
    for image in "$LAB"/images/*; do ctr --namespace k8s.io images import "$image"; done
    touch has-images
  fi
  # Without a limit of 0, kube-proxy would resize the connection table of the whole host.
  kube-proxy --kubeconfig "$LAB/kubeconfig" --cluster-cidr 10.244.0.0/16 \
    --conntrack-max-per-core 0 --oom-score-adj 0 >>kube-proxy.log 2>&1 &
  kubelet --kubeconfig "$LAB/kubeconfig" --config kubelet.json --node-ip "$ADDRESS" \
    --node-labels "topology.kubernetes.io/zone=$ZONE" --housekeeping-interval 60s \
    >>kubelet.log 2>&1 &
}

hostname "$NAME"
mount_file_systems
mount_cgroups
protect_kernel_settings
mount --make-rshared /
start_kubernetes
exec catatonit -P
