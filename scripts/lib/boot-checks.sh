#!/bin/bash
# Runs inside the machine that scripts/boot boots, as a unit of its systemd, at each start of the machine. Each line on standard output
# is a finding: "ok WHAT" or "FAILED WHAT", then "end". Everything is done as somebody would who has a server with systemd.
set -u
here=$(dirname "$0")
state=/var/lib/coterie-checks
export HOME=/root
mkdir -p $state
cd $state || exit 1

ok() { echo "ok      $*"; }
failed() {
    echo "FAILED  $*"
    journalctl --boot --unit coterie --lines 40 --output cat | sed 's/^/        | /'
}
# check WHAT COMMAND…: one finding.
check() {
    local what=$1 output
    shift
    if output=$("$@" 2>&1); then ok "$what"; else failed "$what: $* ended with $?: ${output: -600}"; fi
}
# within SECONDS COMMAND…: true as soon as the command is.
within() {
    local until=$((SECONDS + $1))
    shift
    until "$@"; do
        [ $SECONDS -lt $until ] || return 1
        sleep 0.5
    done
}
property() { systemctl show --property "$1" --value coterie; }
is() { [ "$(property "$1")" = "$2" ]; }
leads() { [[ "$(property StatusText)" == leader* ]]; }
# A pod's document has no spaces, so that words can be looked for.
pod_says() { coterie --json get pod "$1" | tr -d ' \n' | grep -q "$2"; }
# The processes of all pods' containers.
processes() { cat /sys/fs/cgroup/coterie-*/*/c-main/cgroup.procs 2>/dev/null | sort -n; }
# Two processes at least are there, whatever the cluster remembers.
deployment_runs() { [ "$(coterie get pods | grep -c '^web-[01] .* Running')" = 2 ] && [ "$(processes | wc -l)" -ge 2 ]; }
group_of() { find /sys/fs/cgroup/coterie-* -maxdepth 1 -name "$1*" -type d 2>/dev/null | head -1; }
figure() { sed -n "s/^$2 //p" "$1"; }

# One pod with one container: NAME LIMITS SCRIPT.
apply_pod() {
    coterie apply -f - <<MANIFEST
apiVersion: v1
kind: Pod
metadata: {name: $1}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: localhost/host
      command: [/bin/sh, -c, "$3"]
      resources: {limits: {$2}}
MANIFEST
}

limits() {
    [ "$(stat --file-system --format %T /sys/fs/cgroup)" = cgroup2fs ] && ok "cgroup version 2, systemd $(systemctl --version | sed -n '1s/systemd \([0-9]*\).*/\1/p'), Linux $(uname -r)"
    check "the agent is in its service's group" grep -q "^0::/system.slice/coterie.service$" "/proc/$(property MainPID)/cgroup"

    # These commands share their group with this script, so that limits need another place.
    check "doctor finds all limits" eval 'coterie doctor | grep -E "^limits of pods +ok +memory; cpu; pids"'

    check "a pod with 32 MiB of memory is applied" apply_pod hungry "memory: 32Mi" "head -c 300M /dev/zero | tail -c 200M >/dev/null"
    check "taking more ends it: OOMKilled, 137" within 120 pod_says hungry '"exitCode":137,"reason":"OOMKilled"'
    check "that is no failure of the node" is NRestarts 0

    check "a pod with a fifth of a processor is applied" apply_pod busy "cpu: 200m" "while :; do :; done"
    check "the pod runs" within 60 pod_says busy '"phase":"Running"'
    local group before after began ended share
    group=$(group_of busy)/c-main
    before=$(figure "$group/cpu.stat" usage_usec) began=${EPOCHREALTIME/./}
    sleep 10
    after=$(figure "$group/cpu.stat" usage_usec) ended=${EPOCHREALTIME/./}
    share=$(((after - before) * 100 / (ended - began)))
    if [ $share -ge 10 ] && [ $share -le 25 ]; then ok "a busy loop gets $share % of a processor"; else failed "a busy loop gets $share % of a processor, not 20"; fi
    check "the pod is deleted" coterie delete pod busy

    check "a pod that forks on and on is applied" apply_pod forks "memory: 512Mi" \
        "mkfifo /tmp/p; i=0; trap 'echo started \$i' EXIT; while :; do read x </tmp/p & i=\$((i+1)); done"
    # The shell itself is one of them, and what clears up after a fork that failed may be another.
    check "1024 processes are the most" within 300 eval 'coterie logs forks | grep -E "^started 10[12][0-9]$"'
    check "the node answers beside it" coterie status
    check "the pod is deleted" coterie delete pod forks
    check "nothing of the pods is left" within 60 eval '[ -z "$(group_of busy)$(group_of forks)$(group_of hungry)" ]'
}

# The machine has no network, so the pod's way out leads to a further address of the machine itself.
way_out() {
    ip address add 10.20.0.1/32 dev lo
    systemd-socket-activate --listen 7000 --accept --inetd echo welcome 2>/dev/null &
    local server=$!
    check "a pod that dials out is applied" apply_pod caller "memory: 64Mi" "bash -c 'cat </dev/tcp/10.20.0.1/7000'"
    check "the pod has a way out" within 60 eval 'coterie logs caller | grep welcome'
    kill $server
}

first_start() {
    export DEBIAN_FRONTEND=noninteractive
    check "apt installs the package" apt-get install --yes "$here/coterie.deb"
    check "systemd finds the unit right" systemd-analyze verify --man=no coterie.service
    mkdir -p /etc/coterie
    printf '%s\n' "name: booted" "queue: 127.0.0.1:11300" "http: 127.0.0.1:7631" >/etc/coterie/agent.yaml
    check "the service starts" systemctl enable --now coterie
    check "started means ready" coterie status
    check "its status says that it leads" within 60 leads
    limits
    way_out

    check "a Deployment is applied" coterie apply -f - <<'MANIFEST'
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: main, image: localhost/host, command: [/bin/sh, -c, "trap exit TERM; sleep 100000 & wait"]}
MANIFEST
    check "its pods run" within 60 deployment_runs
    check "a job is put" coterie queue put mail <<<"survives"
    local pids
    pids=$(processes)
    check "nothing of the pods is in the service's group" eval '[ "$(cat /sys/fs/cgroup/system.slice/coterie.service/cgroup.procs | wc -l)" -le 2 ]'
    check "the service is restarted" systemctl restart coterie
    check "its pods go on" within 60 deployment_runs
    check "with the same processes" [ "$(processes)" = "$pids" ]

    kill -STOP "$(property MainPID)"
    check "the watchdog ends an agent that hangs" within 90 is NRestarts 1
    check "and systemd starts it again" within 60 is ActiveState active
    check "its pods go on" within 90 deployment_runs
    check "with the same processes as before" [ "$(processes)" = "$pids" ]
    echo second >stage
    ok "the machine is restarted"
    sync
    systemctl reboot
}

second_start() {
    check "the service is back after the restart" within 120 is ActiveState active
    check "it leads again" within 60 leads
    check "the Deployment is back" within 120 deployment_runs
    check "the job is back" eval '[ "$(coterie --json queue reserve mail --wait 10s | grep -c survives)" = 1 ]'
    check "the service stops" systemctl stop coterie
    check "in order" eval 'is Result success && ! [ -e /sys/fs/cgroup/system.slice/coterie.service ]'
    check "its pods go on without it" [ "$(processes | wc -l)" -ge 2 ]
    check "the service starts again" systemctl start coterie
    check "apt removes the package" apt-get remove --yes coterie
    check "and its pods" [ -z "$(processes)" ]
    echo end
    systemctl poweroff
}

if [ -e stage ]; then second_start; else first_start; fi
