"""A real Kubernetes cluster of one node on this machine: etcd, API server, controllers, scheduler, kubelet, kube-proxy, CoreDNS and containerd.

All of it lives in name spaces of its own (processes, network, mounts), so that nothing of the host changes and one signal ends everything. The
programs come from conda-forge through micromamba, containerd and runc from Debian. Needs root."""

import base64
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time

# conda-forge's names for the programs of Kubernetes.
PACKAGES = ["kubernetes-server", "kubernetes-node", "kubernetes-client", "etcd", "coredns", "cni-plugins"]
PROGRAMS = os.environ.get("COTERIE_KUBERNETES_PROGRAMS", "/var/tmp/coterie-kubernetes")
NODE, PODS, SERVICES, DNS = "10.99.0.1", "10.244.0.0/16", "10.96.0.0/16", "10.96.0.10"
PAUSE = "localhost/pause:1"
# Sysctls that the kubelet sets and that no namespace isolates, with the values that it wants.
KUBELET_SYSCTLS = {"vm/overcommit_memory": 1, "vm/panic_on_oom": 0, "kernel/panic": 10, "kernel/panic_on_oops": 1,
                   "kernel/keys/root_maxkeys": 1000000, "kernel/keys/root_maxbytes": 25000000}

# The first process of a pod's sandbox: waits for signals, and takes in the orphans of the pod.
PAUSE_SOURCE = r"""
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>
static void end(int s) { _exit(0); }
static void child(int s) { while (waitpid(-1, 0, WNOHANG) > 0) {} }
int main(void) { signal(SIGTERM, end); signal(SIGINT, end); signal(SIGCHLD, child); for (;;) pause(); }
"""


def install():
    """Brings the programs to PROGRAMS, once."""
    if not os.path.exists(PROGRAMS + "/bin/kube-apiserver"):
        if not shutil.which("micromamba"):
            sys.exit("scripts/check kubernetes: needs micromamba, which brings Kubernetes' programs from conda-forge")
        subprocess.run(["micromamba", "create", "-y", "-q", "-p", PROGRAMS, "-c", "conda-forge", *PACKAGES], check=True, stdout=2)
    missing = [p for p, program in (("containerd", "containerd"), ("runc", "runc"), ("conntrack", "conntrack"), ("socat", "socat"),
                                    ("iptables", "iptables"), ("openssl", "openssl"), ("busybox-static", "busybox")) if not shutil.which(program)]
    if missing:
        subprocess.run(["apt-get", "install", "-y", "-qq", "--no-install-recommends", *missing], check=True, stdout=2,
                       env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"})


def run(*words, **options):
    return subprocess.run(words, check=True, capture_output=True, text=True, **options).stdout


class Cluster:
    """One running cluster. `kubectl` and `execute` act inside its network."""

    def __init__(self, directory=None):
        install()
        self.directory = directory or tempfile.mkdtemp(prefix="coterie-kubernetes-", dir="/var/tmp")
        self.group = "coterie-kubernetes-" + os.path.basename(self.directory).rsplit("-", 1)[-1]
        self.programs = {}
        os.makedirs(self.directory + "/log", exist_ok=True)

    def path(self, name):
        return os.path.join(self.directory, name)

    # Certificates and tokens

    def certificates(self):
        def openssl(*words):
            run("openssl", *words, cwd=self.directory)

        openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "30", "-subj", "/CN=trial",
                "-keyout", "ca.key", "-out", "ca.crt")
        names = f"subjectAltName=IP:{NODE},IP:10.96.0.1,IP:127.0.0.1,DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc"
        openssl("req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=api", "-keyout", "api.key", "-out", "api.csr")
        with open(self.path("names"), "w") as file:
            file.write(names)
        openssl("x509", "-req", "-in", "api.csr", "-CA", "ca.crt", "-CAkey", "ca.key", "-CAcreateserial", "-days", "30", "-extfile", "names", "-out", "api.crt")
        openssl("genrsa", "-out", "accounts.key", "2048")
        self.token = secrets.token_hex(16)
        with open(self.path("tokens.csv"), "w") as file:
            file.write(f'{self.token},admin,1,"system:masters"\n')
        with open(self.path("ca.crt"), "rb") as file:
            authority = base64.b64encode(file.read()).decode()
        self.write("kubeconfig", {
            "apiVersion": "v1", "kind": "Config", "current-context": "trial",
            "clusters": [{"name": "trial", "cluster": {"server": f"https://{NODE}:6443", "certificate-authority-data": authority}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "trial", "context": {"cluster": "trial", "user": "admin"}}]})

    def write(self, name, value):
        with open(self.path(name), "w") as file:
            file.write(value if isinstance(value, str) else json.dumps(value, indent=1))
        return self.path(name)

    # Name spaces and programs

    def enter(self, words):
        return ["nsenter", f"--target={self.root}", "--mount", "--net", "--pid", "--uts", "--ipc", "--wd=" + self.directory, "--", *words]

    def execute(self, *words, check=True, timeout=120, **options):
        environment = {**os.environ, "KUBECONFIG": self.path("kubeconfig"), "PATH": f"{PROGRAMS}/bin:{os.environ['PATH']}"}
        done = subprocess.run(self.enter(words), capture_output=True, text=True, timeout=timeout, env=environment, **options)
        if check and done.returncode != 0:
            raise RuntimeError(f"{' '.join(words)[:300]} ended with {done.returncode}: {done.stderr.strip()[-2000:]}")
        return done if not check else done.stdout

    def kubectl(self, *words, **options):
        return self.execute(PROGRAMS + "/bin/kubectl", *words, **options)

    def start(self, name, *words):
        log = open(self.path(f"log/{name}"), "ab")
        path = f"{PROGRAMS}/bin:{PROGRAMS}/lib/cni:/usr/sbin:/usr/bin:/sbin:/bin"
        self.programs[name] = subprocess.Popen(self.enter(words), stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                                               env={"PATH": path, "HOME": self.directory, "LANG": "C.UTF-8"})

    def await_true(self, what, test, seconds=90):
        end = time.monotonic() + seconds
        while not test():
            for name, program in self.programs.items():
                if program.poll() is not None:
                    raise RuntimeError(f"{name} ended with {program.returncode}; see {self.path('log/' + name)}")
            if time.monotonic() > end:
                raise RuntimeError(f"{what}: not within {seconds} s; see {self.path('log')}")
            time.sleep(0.2)

    def up(self):
        self.certificates()
        # `sleep` is the first process of the new name spaces: when it ends, the kernel ends everything in them.
        self.holder = subprocess.Popen(
            ["unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--fork", "--kill-child", "--propagation", "private", "--mount-proc",
             "sh", "-c", "mount --make-rshared / && hostname node0 && exec sleep infinity"], stderr=subprocess.DEVNULL)
        children = f"/proc/{self.holder.pid}/task/{self.holder.pid}/children"
        self.root = None
        while not self.root:
            with open(children) as file:
                self.root = (file.read().split() or [None])[0]
            time.sleep(0.05)
        while open(f"/proc/{self.root}/comm").read().strip() != "sleep":
            time.sleep(0.05)
        resolver = self.write("resolv.conf", "nameserver 127.0.0.1\n")
        self.execute("sh", "-ec", f"""
            ip link set lo up; ip link add node0 type bridge; ip address add {NODE}/24 dev node0; ip link set node0 up
            ip route add default via {NODE} || ip route add default dev node0
            sysctl -qw net.ipv4.ip_forward=1
            mount --bind {resolver} /etc/resolv.conf
            mkdir -p /run/coterie-trial; mount -t tmpfs run /run/coterie-trial
            mkdir -p /run/netns; mount -t tmpfs netns /run/netns""")
        self.mask_host_sysctls()
        self.control_plane()
        self.node()
        self.names()
        self.storage()

    def mask_host_sysctls(self) -> None:
        """Covers them with plain files in the cluster's mount namespace. With protectKernelDefaults, a kubelet that wants another one
        stops instead of changing the host."""
        for name, value in KUBELET_SYSCTLS.items():
            self.execute("mount", "--bind", self.write("sysctl-" + name.replace("/", "."), f"{value}\n"), "/proc/sys/" + name)

    def control_plane(self):
        b, p = PROGRAMS + "/bin/", self.path
        os.makedirs("/dev/shm/" + self.group, exist_ok=True)
        self.start("etcd", b + "etcd", "--data-dir", f"/dev/shm/{self.group}/etcd", "--listen-client-urls", "http://127.0.0.1:2379",
                   "--advertise-client-urls", "http://127.0.0.1:2379", "--listen-peer-urls", "http://127.0.0.1:2380",
                   "--initial-advertise-peer-urls", "http://127.0.0.1:2380", "--initial-cluster", "default=http://127.0.0.1:2380")
        self.start("api", b + "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--advertise-address=" + NODE,
                   "--service-cluster-ip-range=" + SERVICES, "--tls-cert-file=" + p("api.crt"), "--tls-private-key-file=" + p("api.key"),
                   "--token-auth-file=" + p("tokens.csv"), "--authorization-mode=RBAC", "--service-account-issuer=https://kubernetes.default.svc",
                   "--service-account-key-file=" + p("accounts.key"), "--service-account-signing-key-file=" + p("accounts.key"),
                   "--allow-privileged=true", "--kubelet-preferred-address-types=InternalIP", "--cert-dir=" + p("certificates"))
        self.await_true("the API server", lambda: self.kubectl("get", "--raw", "/readyz", check=False).returncode == 0)
        config = "--kubeconfig=" + p("kubeconfig")
        self.start("controllers", b + "kube-controller-manager", config, "--service-account-private-key-file=" + p("accounts.key"),
                   "--root-ca-file=" + p("ca.crt"), "--leader-elect=false", "--cert-dir=" + p("certificates"))
        self.start("scheduler", b + "kube-scheduler", config, "--leader-elect=false", "--cert-dir=" + p("certificates"))

    def node(self):
        p, socket = self.path, "/run/coterie-trial/containerd.sock"
        os.makedirs(p("cni"), exist_ok=True)
        self.write("cni/10-pods.conflist", {
            "cniVersion": "0.4.0", "name": "pods", "plugins": [
                {"type": "bridge", "bridge": "pods", "isGateway": True, "ipMasq": True, "hairpinMode": True,
                 "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.244.0.0/16"}]], "routes": [{"dst": "0.0.0.0/0"}],
                          "dataDir": p("addresses")}},
                {"type": "portmap", "capabilities": {"portMappings": True}}]})
        self.write("containerd.toml", f"""version = 2
root = "{p('containerd')}"
state = "/run/coterie-trial/containerd"
[grpc]
  address = "{socket}"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{PAUSE}"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{PROGRAMS}/lib/cni"
    conf_dir = "{p('cni')}"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
""")
        self.start("containerd", shutil.which("containerd"), "--config", p("containerd.toml"))
        self.await_true("containerd", lambda: self.ctr("version", check=False).returncode == 0)
        self.import_image(pause_image(self.directory))
        self.write("kubelet.yaml", {
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "failCgroupV1": False, "failSwapOn": False,
            "cgroupDriver": "cgroupfs", "cgroupRoot": "/" + self.group, "cgroupsPerQOS": True, "enforceNodeAllocatable": ["pods"],
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": [DNS], "clusterDomain": "cluster.local", "resolvConf": self.write("resolv-empty", ""), "maxPods": 200,
            "containerRuntimeEndpoint": "unix://" + socket, "evictionHard": {"memory.available": "50Mi"}, "imageGCHighThresholdPercent": 100,
            "podLogsDir": p("pod-logs"), "syncFrequency": "10s", "makeIPTablesUtilChains": True, "volumePluginDir": p("plugins"),
            "serializeImagePulls": False, "registryPullQPS": 0, "eventRecordQPS": 0, "protectKernelDefaults": True})
        for controller in os.listdir("/sys/fs/cgroup"):
            if os.path.isdir(f"/sys/fs/cgroup/{controller}"):
                os.makedirs(f"/sys/fs/cgroup/{controller}/{self.group}", exist_ok=True)
        config = "--kubeconfig=" + p("kubeconfig")
        self.start("kubelet", PROGRAMS + "/bin/kubelet", config, "--config=" + p("kubelet.yaml"), "--root-dir=" + p("kubelet"),
                   "--hostname-override=node0", "--node-ip=" + NODE, "--cert-dir=" + p("certificates"))
        self.start("proxy", PROGRAMS + "/bin/kube-proxy", config, "--hostname-override=node0", "--cluster-cidr=" + PODS,
                   "--conntrack-max-per-core=0", "--conntrack-tcp-timeout-established=0", "--conntrack-tcp-timeout-close-wait=0")

        def ready():
            done = self.kubectl("get", "node", "node0", "-o", "jsonpath={.status.conditions[?(@.type=='Ready')].status}", check=False)
            return done.stdout == "True"
        self.await_true("the node", ready)

    def names(self):
        """CoreDNS runs beside the pods, under the address that the kubelet tells them."""
        self.write("Corefile", f""".:53 {{
    bind {DNS}
    errors
    kubernetes cluster.local in-addr.arpa {{
        kubeconfig {self.path('kubeconfig')} trial
        ttl 5
    }}
    cache 5
}}
""")
        self.execute("ip", "address", "add", DNS + "/32", "dev", "node0")
        self.start("names", PROGRAMS + "/bin/coredns", "-conf", self.path("Corefile"))

    def storage(self, volumes=12):
        """Volumes on this machine's disk, bound when a pod needs one. `local` volumes get the group of a pod, as those of clouds do."""
        items = [{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
                  "metadata": {"name": "disk", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
                  "volumeBindingMode": "WaitForFirstConsumer"}]
        for number in range(volumes):
            path = self.path(f"volumes/{number}")
            os.makedirs(path, exist_ok=True)
            items.append({
                "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"disk-{number}"},
                "spec": {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "disk", "local": {"path": path},
                         "nodeAffinity": {"required": {"nodeSelectorTerms": [
                             {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node0"]}]}]}}}})
        self.kubectl("apply", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))

    def ctr(self, *words, **options):
        return self.execute("ctr", "--address", "/run/coterie-trial/containerd.sock", "--namespace", "k8s.io", *words, **options)

    def import_image(self, archive):
        self.ctr("images", "import", archive)

    # Coterie's own program, on the node

    def take_program(self, image):
        """The program `coterie` from its image. It needs no library."""
        self.program = self.path("coterie")
        with tarfile.open(image) as archive:
            manifest = json.load(archive.extractfile("manifest.json"))[0]
            with tarfile.open(fileobj=archive.extractfile(manifest["Layers"][0])) as layer, open(self.program, "wb") as file:
                shutil.copyfileobj(layer.extractfile("usr/bin/coterie"), file)
        os.chmod(self.program, 0o755)

    def coterie(self, *words, **options):
        return self.execute(self.program, *words, **options)

    def spawn(self, words, **environment):
        """Starts a program on the node's network, as a process of its own that can be killed."""
        return subprocess.Popen(["nsenter", f"--target={self.root}", "--net", "--", *words], stdin=subprocess.DEVNULL,
                                stdout=subprocess.DEVNULL, stderr=open(self.path("log/spawned"), "ab"),
                                env={"PATH": "/usr/bin:/bin", "HOME": self.directory, **environment})

    def secret_file(self, name, encoded):
        path = self.path(name)
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
            file.write(base64.b64decode(encoded))
        return path

    def account(self, namespace):
        """The files that a pod with the account `default` of a namespace finds."""
        directory = self.path("account")
        os.makedirs(directory, exist_ok=True)
        token = self.kubectl("create", "token", "default", "-n", namespace, "--duration", "2h")
        for name, text in (("token", token), ("namespace", namespace)):
            with open(os.path.join(directory, name), "w") as file:
                file.write(text)
        shutil.copy(self.path("ca.crt"), directory)
        return directory

    def down(self):
        if getattr(self, "root", None):
            os.kill(int(self.root), signal.SIGKILL)
            self.holder.wait()
        for program in self.programs.values():
            program.wait()
        # Cgroups can be removed once their processes are gone, the innermost first.
        for controller in os.listdir("/sys/fs/cgroup"):
            for directory, _, _ in os.walk(f"/sys/fs/cgroup/{controller}/{self.group}", topdown=False):
                try:
                    os.rmdir(directory)
                except OSError:
                    pass
        shutil.rmtree("/dev/shm/" + self.group, ignore_errors=True)
        shutil.rmtree(self.directory, ignore_errors=True)


def pause_image(directory):
    source, program = os.path.join(directory, "pause.c"), os.path.join(directory, "pause")
    with open(source, "w") as file:
        file.write(PAUSE_SOURCE)
    run("gcc", "-static", "-Os", "-s", "-o", program, source)
    import image_archive
    path = os.path.join(directory, "pause.tar")
    image_archive.write(path, PAUSE, [(program, "pause", 0o755)], {"Entrypoint": ["/pause"]})
    return path


if __name__ == "__main__":
    cluster = Cluster()
    print(cluster.directory, flush=True)
    try:
        cluster.up()
        print("ready", cluster.root, flush=True)
        signal.pause()
    except KeyboardInterrupt:
        pass
    finally:
        if "--keep" not in sys.argv:
            cluster.down()
