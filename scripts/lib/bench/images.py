"""What images cost, beside other programs in the same run: the way of 200 MB from one node to four others beside four parallel scp, unpacking
Debian beside umoci, and the start of a container whose image is there beside podman."""

import os
import select
import shutil
import statistics
import subprocess
import time

import debian_images
import fresh_system
import image_archive
from bench.options import parse_with_previous
from bench.pod_cluster import PodCluster
from bench.report import report
from bench.rows import rows_of
from cluster import Failure, install_packages, new_parser, until


def seconds(*commands, **options):
    """How long commands take that run at the same time."""
    os.sync()
    begun = time.monotonic()
    processes = [subprocess.Popen(command, stdout=subprocess.DEVNULL, **options) for command in commands]
    if any([process.wait(300) for process in processes]):
        raise Failure(f"failed: {commands[0]}")
    return time.monotonic() - begun


def compare(case, peer, pairs):
    def figures(times):
        return {"p50": round(1000 * statistics.median(times), 1), "most": round(1000 * max(times), 1)}

    ours, theirs = zip(*pairs)
    return rows_of({"coterie, ms": figures(ours), f"{peer}, ms": figures(theirs), f"coterie / {peer}": [a / b for a, b in zip(ours, theirs)]}, case)


def pod(name, node, container, volumes=()):
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
            "spec": {"nodeName": node, "restartPolicy": "Never", "volumes": list(volumes), "containers": [{"name": "main", **container}]}}


def spread(cluster, rounds):
    """Coterie's time is from `apply` until each of four nodes has checked the layer and has it on its disk."""
    key, content, archive = (os.path.join(cluster.directory, name) for name in ("key", "content", "image.tar"))
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    os.makedirs("/run/sshd", exist_ok=True)
    settings = [f"AuthorizedKeysFile={key}.pub", "StrictModes=no", "UsePAM=yes", "PasswordAuthentication=no", "KbdInteractiveAuthentication=no",
                "Subsystem=sftp internal-sftp", f"PidFile={key}.pid"]
    others = cluster.names[1:]

    def has_layer(host, before):
        blobs = os.path.join(cluster[host].data, "images/blobs")
        names = [name for name in os.listdir(blobs) if len(name) == 64] if os.path.isdir(blobs) else []
        return sum(os.path.getsize(os.path.join(blobs, name)) > 200_000_000 for name in names) > before

    with cluster.running("h1", "/usr/sbin/sshd", "-D", "-f", "/dev/null", "-h", key, *("-o" + line for line in settings)):
        until("sshd listens", lambda: os.path.exists(key + ".pid"))
        for number in range(rounds):
            with open(content, "wb") as file:
                file.write(os.urandom(200_000_000))
            image_archive.write(archive, f"large:{number}", [(content, "content", 0o644), (shutil.which("busybox"), "true", 0o755)], {"Cmd": ["/true"]})
            cluster["h1"].client.run("image", "import", archive)
            pods = cluster.manifest("large", *(pod("on-" + host, host, {"image": f"large:{number}"}) for host in others))
            os.sync()
            begun = time.monotonic()
            cluster.coterie("apply", "-f", pods)
            until("four nodes have the layer", lambda: all(has_layer(host, number) for host in others))
            ours = time.monotonic() - begun
            until("the pods have run", lambda: cluster.coterie("get", "pods").count("Succeeded") == len(others))
            cluster.coterie("delete", "-f", pods)
            copy = ["scp", "-q", "-i", key, "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", f"10.20.0.11:{content}"]
            yield ours, seconds(*(cluster.inside(host, *copy, f"{content}-{host}-{number}") for host in others))


def unpack(cluster, layout, rounds):
    layer = os.path.join(layout.directory, "blobs/sha256", next(iter(layout.contents)).split(":")[1])
    for number in range(rounds):
        place = os.path.join(cluster.directory, f"unpacked-{number}")
        os.mkdir(place)
        with open(layer) as file:
            ours = seconds([cluster.programs / "coterie-unpack", place, str(1 << 30)], stdin=file)
        yield ours, seconds(["umoci", "--log", "error", "raw", "unpack", "--image", layout.directory + ":debian:12", place + "-umoci"])


def start(cluster, layout, rounds):
    """From the start of the command until the container's program has written to a pipe. Podman is spared the work for a network."""
    door = os.path.join(cluster.records, "door")
    os.mkfifo(door)
    os.chmod(door, 0o666)
    reader = os.open(door, os.O_RDWR)
    program = ["/bin/sh", "-c", "echo >/records/door"]
    podman = ["podman", "--root", cluster.directory / "podman", "--runroot", cluster.directory / "run", "--storage-driver", "overlay",
              "--storage-opt", "overlay.skip_mount_home=true", "--cgroup-manager", "cgroupfs", "--events-backend", "none", "--runtime", "runc"]
    image = subprocess.run([*podman, "pull", "-q", "oci:images"], cwd=cluster.directory, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()
    cluster.coterie("image", "import", layout.directory)

    def first_instruction(command):
        begun = time.monotonic()
        with subprocess.Popen(command, stdout=subprocess.DEVNULL):
            if not select.select([reader], [], [], 60)[0]:
                raise Failure(f"the container did not run: {command}")
            os.read(reader, 100)
            return time.monotonic() - begun

    container = {"image": "debian:12", "command": program, "volumeMounts": [{"name": "records", "mountPath": "/records"}]}
    for number in range(rounds + 1):
        path = cluster.manifest("one", pod(f"one{number}", "h1", container, [{"name": "records", "hostPath": {"path": cluster.records}}]))
        ours = first_instruction(cluster.command("apply", "-f", path))
        until("the pod has ended", lambda: "Succeeded" in cluster.coterie("get", "pod", f"one{number}"))
        theirs = first_instruction([*podman, "run", "--rm", "--network", "none", "--ulimit", "nofile=1024", "--ulimit", "nproc=1024",
                                    "-v", cluster.records + ":/records", image, *program])
        cluster.coterie("delete", "-f", path)
        # The first start unpacks the image.
        if number > 0:
            yield ours, theirs


def measure(programs, debian, options):
    starts, rounds = (1, 1) if options.quick else (30, 3)
    with PodCluster(programs, 5) as cluster:
        layout = debian_images.Layout(os.path.join(cluster.directory, "images"))
        layout.add("debian:12", debian, {}, {})
        yield from compare("warm start, to the first instruction", "podman", start(cluster, layout, starts))
        yield from compare("unpacking Debian", "umoci", unpack(cluster, layout, rounds))
        yield from compare("200 MB to four nodes", "scp", spread(cluster, rounds))


def main():
    parser = new_parser(__doc__)
    parser.add_argument("--quick", action="store_true", help="one round of each, to try the script")
    options = parse_with_previous(parser)
    install_packages("bench-images")
    debian = fresh_system.debian()
    return report({"images": lambda programs: measure(programs, debian, options)}, options.binaries, options.previous)
