"""A real Kubernetes cluster of three nodes on this machine. etcd, the API server, controllers, scheduler, CoreDNS and the user's commands run
outside the nodes, so that any node may fail.

All of it lives in name spaces of its own (processes, network, mounts), so that nothing of the host changes and one signal ends everything. The
programs come from conda-forge through micromamba, containerd and runc from Debian. Needs root."""

import base64
import json
import os
import secrets
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from cluster import install_packages
from kubernetes_namespaces import PROGRAMS, Namespaces
from kubernetes_node import BRIDGE, CONTROL, DNS, PAUSE, SERVICES, Node

# conda-forge's names for the programs of Kubernetes.
PACKAGES = ["kubernetes-server", "kubernetes-node", "kubernetes-client", "etcd", "coredns", "cni-plugins"]
# A silent node is NotReady after the first time, and loses its pods after the second. Kubernetes' defaults are 50 and 300 seconds.
GRACE_SECONDS, TOLERATION_SECONDS = 15, 10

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
    install_packages("kubernetes")


def run(*words, **options):
    return subprocess.run(words, check=True, capture_output=True, text=True, **options).stdout


class Cluster:
    """One running cluster. `kubectl` and `execute` act inside its network. Given the directory of a cluster that is up, it uses that one."""

    def __init__(self, directory=None):
        install()
        self.directory = directory or tempfile.mkdtemp(prefix="coterie-kubernetes-", dir="/var/tmp")
        self.group = "coterie-kubernetes-" + os.path.basename(self.directory).rsplit("-", 1)[-1]
        self.control = Namespaces(Path(self.directory), "control")
        self.nodes = {node.name: node for node in (Node(self.control, number) for number in range(3))}
        self.write, self.enter, self.start = self.control.write, self.control.enter, self.control.start
        self.program = self.path("coterie")
        # The content of the ReadWriteMany volume.
        self.shared = self.path("shared")

    def path(self, name):
        return os.path.join(self.directory, name)

    # Certificates and tokens

    def certificates(self):
        def openssl(*words):
            run("openssl", *words, cwd=self.directory)

        openssl("req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "30", "-subj", "/CN=trial",
                "-keyout", "ca.key", "-out", "ca.crt")
        names = f"subjectAltName=IP:{CONTROL},IP:10.96.0.1,IP:127.0.0.1,DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc"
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
            "clusters": [{"name": "trial", "cluster": {"server": f"https://{CONTROL}:6443", "certificate-authority-data": authority}}],
            "users": [{"name": "admin", "user": {"token": self.token}}],
            "contexts": [{"name": "trial", "context": {"cluster": "trial", "user": "admin"}}]})

    # Name spaces and programs

    def execute(self, *words, check=True, **options):
        environment = {**os.environ, "KUBECONFIG": self.path("kubeconfig"), "PATH": f"{PROGRAMS}/bin:{os.environ['PATH']}",
                       "KUBECACHEDIR": self.path("kubectl-cache")}
        done = self.control.execute(*words, check=check, env=environment, **options)
        return done if not check else done.stdout

    def kubectl(self, *words, **options):
        return self.execute(PROGRAMS + "/bin/kubectl", *words, **options)

    def await_true(self, what, test, seconds=90):
        end = time.monotonic() + seconds
        while not test():
            for machine in (self.control, *self.nodes.values()):
                machine.check_programs()
            if time.monotonic() > end:
                raise RuntimeError(f"{what}: not within {seconds} s; see {self.path('log')}")
            time.sleep(0.2)

    def up(self):
        self.certificates()
        pause_image(self.directory)
        self.control.create(self.path("pause"))
        resolver = self.write("resolv.conf", f"nameserver {DNS}\n")
        # Without a MAC address of its own, the bridge would take that of a port, and lose it with that node.
        self.execute("sh", "-ec", f"""
            ip link add {BRIDGE} address 02:00:00:00:00:01 up type bridge; ip address add {CONTROL}/24 dev {BRIDGE}
            sysctl -qw net.ipv4.ip_forward=0
            mount --bind {resolver} /etc/resolv.conf""")
        self.control_plane()
        self.names()
        self.power_on(*self.nodes)
        self.storage()

    def control_plane(self):
        b, p = PROGRAMS + "/bin/", self.path
        os.makedirs("/dev/shm/" + self.group, exist_ok=True)
        self.start("etcd", b + "etcd", "--data-dir", f"/dev/shm/{self.group}/etcd", "--listen-client-urls", "http://127.0.0.1:2379",
                   "--advertise-client-urls", "http://127.0.0.1:2379", "--listen-peer-urls", "http://127.0.0.1:2380",
                   "--initial-advertise-peer-urls", "http://127.0.0.1:2380", "--initial-cluster", "default=http://127.0.0.1:2380")
        self.start("api", b + "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--advertise-address=" + CONTROL,
                   "--service-cluster-ip-range=" + SERVICES, "--tls-cert-file=" + p("api.crt"), "--tls-private-key-file=" + p("api.key"),
                   "--token-auth-file=" + p("tokens.csv"), "--authorization-mode=RBAC", "--service-account-issuer=https://kubernetes.default.svc",
                   "--service-account-key-file=" + p("accounts.key"), "--service-account-signing-key-file=" + p("accounts.key"),
                   *(f"--default-{taint}-toleration-seconds={TOLERATION_SECONDS}" for taint in ("not-ready", "unreachable")),
                   "--allow-privileged=true", "--kubelet-preferred-address-types=InternalIP", "--cert-dir=" + p("certificates"))
        self.await_true("the API server", lambda: self.kubectl("get", "--raw", "/readyz", check=False).returncode == 0)
        config = "--kubeconfig=" + p("kubeconfig")
        self.start("controllers", b + "kube-controller-manager", config, "--service-account-private-key-file=" + p("accounts.key"),
                   f"--node-monitor-grace-period={GRACE_SECONDS}s", "--node-monitor-period=2s",
                   "--root-ca-file=" + p("ca.crt"), "--leader-elect=false", "--cert-dir=" + p("certificates"))
        self.start("scheduler", b + "kube-scheduler", config, "--leader-elect=false", "--cert-dir=" + p("certificates"))

    def power_on(self, *names):
        for name in names:
            self.nodes[name].boot(list(self.nodes.values()))
        self.route_services()
        for name in names:
            self.await_true(name, lambda: self.is_ready(name))

    def power_off(self, name):
        self.nodes[name].power_off()
        self.route_services()

    def set_link(self, name, is_up):
        """Cuts or restores a node's link. Its processes keep running."""
        self.nodes[name].set_link(is_up)
        self.route_services()

    def is_ready(self, name):
        """Whether the node is Ready, has lost the taints of its absence, and its kubelet answers."""
        fields = "jsonpath={.status.conditions[?(@.type=='Ready')].status} {.spec.taints[*].key}"
        found = set(self.kubectl("get", "node", name, "-o", fields, check=False).stdout.split()) - {"node.kubernetes.io/unschedulable"}
        return found == {"True"} and self.kubectl("get", "--raw", f"/api/v1/nodes/{name}/proxy/healthz", check=False).returncode == 0

    def route_services(self):
        """Commands outside the nodes reach Services through the kube-proxy of a node that is linked."""
        if node := next((node for node in self.nodes.values() if node.is_linked), None):
            self.execute("ip", "route", "replace", SERVICES, "via", node.address)

    def names(self):
        """CoreDNS runs beside the control plane, under the address that the kubelet tells them."""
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
        self.execute("ip", "address", "add", DNS + "/32", "dev", BRIDGE)
        self.start("names", PROGRAMS + "/bin/coredns", "-conf", self.path("Corefile"))

    def storage(self, volumes=8):
        """Volumes on this machine's disk, bound when a pod needs one. `local` volumes get the group of a pod, as those of clouds do.
        A volume serves only one claim, so each call adds new ones: `volumes` on each node, and one ReadWriteMany volume on `shared`."""
        items = [{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
                  "metadata": {"name": "disk", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
                  "volumeBindingMode": "WaitForFirstConsumer"}]

        def add(name, mode, **source):
            items.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
                          "spec": {"capacity": {"storage": "100Gi"}, "accessModes": [mode], "storageClassName": "disk", **source}})

        for node in list(self.nodes.values()) * volumes:
            path = node.directory / "volumes" / f"{node.name}-{secrets.token_hex(4)}"
            path.mkdir(parents=True)
            add(path.name, "ReadWriteOnce", local={"path": str(path)}, nodeAffinity={"required": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}]}]}})
        os.makedirs(self.shared, exist_ok=True)
        os.chown(self.shared, 65532, 65532)
        add("shared-" + secrets.token_hex(4), "ReadWriteMany", hostPath={"path": self.shared})
        self.kubectl("apply", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))

    def import_image(self, archive):
        """Imports the archive's images on all nodes. Returns NAME@sha256:DIGEST, which pods can use too, for each NAME:TAG."""
        with tarfile.open(archive) as file:
            index = json.load(file.extractfile(next(name for name in file.getnames() if os.path.normpath(name) == "index.json")))
        pinned = {}
        for node in self.nodes.values():
            node.ctr("images", "import", archive)
            for entry in index["manifests"]:
                name = entry["annotations"]["io.containerd.image.name"]
                registry = name.split("/")[0]
                whole = name if "." in registry or registry == "localhost" else ("docker.io/" if "/" in name else "docker.io/library/") + name
                pinned[whole] = whole.rsplit(":", 1)[0] + "@" + entry["digest"]
                node.ctr("images", "tag", "--force", name, *({whole, pinned[whole]} - {name}))
        return pinned

    # Coterie's own program, outside the nodes

    def take_program(self, image):
        """The program `coterie` from its image. It needs no library."""
        with tarfile.open(image) as archive:
            manifest = json.load(archive.extractfile("manifest.json"))[0]
            with tarfile.open(fileobj=archive.extractfile(manifest["Layers"][0])) as layer, open(self.program, "wb") as file:
                shutil.copyfileobj(layer.extractfile("usr/bin/coterie"), file)
        os.chmod(self.program, 0o755)

    def coterie(self, *words, **options):
        return self.execute(self.program, *words, **options)

    def spawn(self, words, **environment):
        """Starts a program on the control plane's network, as a process of its own that can be killed."""
        return subprocess.Popen(["nsenter", f"--target={self.control.pid}", "--net", "--", *words], stdin=subprocess.DEVNULL,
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
        self.control.kill()
        for node in self.nodes.values():
            node.kill()
            node.remove_cgroups()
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
