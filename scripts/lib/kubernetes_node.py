"""One node of scripts/check kubernetes: containerd, a kubelet and kube-proxy in their own namespaces, linked to the control plane's bridge."""

import contextlib
import os
import subprocess
from pathlib import Path

from kubernetes_namespaces import PROGRAMS, Namespaces

CONTROL, PODS, SERVICES, DNS = "10.99.0.1", "10.244.0.0/16", "10.96.0.0/16", "10.96.0.10"
BRIDGE = "switch"
PAUSE = "localhost/pause:1"
#: Sysctls that the kubelet sets and that no namespace isolates, with the values that it wants.
KUBELET_SYSCTLS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
                   "kernel/keys/root_maxkeys": 1000000, "kernel/keys/root_maxbytes": 25000000}


class Node(Namespaces):
    def __init__(self, control: Namespaces, number: int) -> None:
        super().__init__(control.directory / f"node{number}", f"node{number}")
        self.control: Namespaces = control
        self.address: str = f"10.99.0.{10 + number}"
        #: The MAC address survives a power cycle, because the other nodes have it in their ARP caches.
        self.mac: str = f"02:00:00:00:00:{10 + number:02x}"
        self.subnet: str = f"10.244.{number}.0/24"
        self.cgroup: str = f"{control.directory.name}-{self.name}"
        self.pod_logs: Path = self.directory / "var/log/pods"

    def boot(self, nodes: list["Node"]) -> None:
        self.create(str(self.control.directory / "pause"), self.control)
        self._mount()
        self._connect(nodes)
        self._start_containerd()
        self._start_kubelet()

    def set_link(self, is_up: bool) -> None:
        self.control.execute("ip", "link", "set", self.name, "up" if is_up else "down")

    @property
    def is_linked(self) -> bool:
        return bool(self.control.execute("ip", "link", "show", "dev", self.name, "up", check=False).stdout)

    def power_off(self) -> None:
        """The link goes first, so that no FIN or RST leaves. Unlike after a real power loss, unsynced writes survive."""
        self.control.execute("ip", "link", "delete", self.name)
        self.kill()
        self.remove_cgroups()

    def ctr(self, *words: str) -> str:
        return self.execute("ctr", "--connect-timeout=60s", "--namespace", "k8s.io", *words, timeout=300).stdout

    def remove_cgroups(self) -> None:
        for cgroup in self._cgroups():
            for directory, _, _ in os.walk(cgroup, topdown=False):
                with contextlib.suppress(OSError):
                    os.rmdir(directory)

    def _cgroups(self) -> list[Path]:
        top = Path("/sys/fs/cgroup")
        hierarchies = [top] if (top / "cgroup.controllers").exists() else filter(Path.is_dir, top.iterdir())
        return [hierarchy / self.cgroup for hierarchy in hierarchies]

    def _mount(self) -> None:
        # The kubelet, containerd and the CNI plugins have fixed paths in these three directories.
        self.execute("mount", "--no-mtab", "-t", "tmpfs", "run", "/run")
        for name in ("var/lib", "var/log"):
            (self.directory / name).mkdir(parents=True, exist_ok=True)
            self.execute("mount", "--bind", str(self.directory / name), "/" + name)
        # Plain files cover the host's sysctls. With protectKernelDefaults, a kubelet that wants another one stops instead of changing it.
        for name, value in KUBELET_SYSCTLS.items():
            self.execute("mount", "--bind", self.write("sysctl-" + name.replace("/", "."), f"{value}\n"), "/proc/sys/" + name)
        self.execute("mount", "--make-rshared", "/")

    def _connect(self, nodes: list["Node"]) -> None:
        # Only the network namespace is entered, because `netns` takes a process id of the caller's.
        subprocess.run(["nsenter", f"--target={self.control.pid}", "--net", "ip", "link", "add", self.name, "master", BRIDGE, "up", "type", "veth",
                        "peer", "name", "eth0", "address", self.mac, "netns", str(self.pid)], check=True, timeout=30)
        self.execute("ip", "-batch", "-", input="\n".join([
            f"address add {self.address}/24 dev eth0", "link set eth0 up", f"route add default via {CONTROL}",
            *(f"route add {node.subnet} via {node.address}" for node in nodes if node is not self)]))
        self.execute("sysctl", "-qw", "net.ipv4.ip_forward=1")
        self.control.execute("ip", "route", "replace", self.subnet, "via", self.address)

    def _start_containerd(self) -> None:
        (self.directory / "cni").mkdir(exist_ok=True)
        self.write("cni/10-pods.conflist", {
            "cniVersion": "0.4.0", "name": "pods", "plugins": [
                {"type": "bridge", "bridge": "pods", "isGateway": True, "hairpinMode": True,
                 "ipam": {"type": "host-local", "ranges": [[{"subnet": self.subnet}]], "routes": [{"dst": "0.0.0.0/0"}]}},
                {"type": "portmap", "capabilities": {"portMappings": True}}]})
        self.start("containerd", "containerd", "--config", self.write("containerd.toml", f"""version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{PAUSE}"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{PROGRAMS}/lib/cni"
    conf_dir = "{self.directory}/cni"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
"""))
        self.ctr("images", "import", str(self.control.directory / "pause.tar"))

    def _start_kubelet(self) -> None:
        settings = self.write("kubelet.yaml", {
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "failCgroupV1": False, "failSwapOn": False,
            "cgroupDriver": "cgroupfs", "cgroupRoot": "/" + self.cgroup, "cgroupsPerQOS": True, "enforceNodeAllocatable": ["pods"],
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": [DNS], "clusterDomain": "cluster.local", "resolvConf": self.write("resolv-empty", ""), "maxPods": 200,
            "evictionHard": {"memory.available": "50Mi"}, "imageGCHighThresholdPercent": 100, "nodeLeaseDurationSeconds": 12,
            "syncFrequency": "10s", "volumePluginDir": "/var/lib/kubelet/volume-plugins",
            "serializeImagePulls": False, "registryPullQPS": 0, "eventRecordQPS": 0, "protectKernelDefaults": True})
        for cgroup in self._cgroups():
            cgroup.mkdir(exist_ok=True)
        common = [f"--kubeconfig={self.control.directory}/kubeconfig", "--hostname-override=" + self.name]
        self.start("kubelet", "kubelet", *common, "--config=" + settings, "--node-ip=" + self.address, "--housekeeping-interval=14s")
        self.start("proxy", "kube-proxy", *common, "--cluster-cidr=" + PODS, "--conntrack-max-per-core=0",
                   "--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0")
