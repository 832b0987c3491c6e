"""A cluster for benchmarks of pods: hosts of scripts/hosts whose pods outlive their agents, as on real hosts, and what pods
have written down or left behind there."""

import argparse
import contextlib
import io
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time

import beats
import hosts


def note(text):
    print(text, file=sys.stderr, flush=True)


def prepare(script, description, add_options=lambda parser: None):
    """Reads the command line of a script that needs root, and installs its packages."""
    scripts = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
    binaries = os.environ.get("COTERIE_BINARIES", os.path.join(scripts, "../.build/release"))
    parser = argparse.ArgumentParser(prog="scripts/" + script, description=description)
    parser.add_argument("--coterie", type=os.path.abspath, default=binaries + "/coterie", help="default: in $COTERIE_BINARIES, or .build/release")
    add_options(parser)
    options = parser.parse_args()
    if os.geteuid() != 0 or not os.access(options.coterie, os.X_OK):
        parser.error(f"needs root and {options.coterie} (scripts/build-release)")
    subprocess.run([os.path.join(scripts, "install-packages"), script], check=True, stdout=sys.stderr)
    return options


class Cluster:
    def __init__(self, count, binary):
        self.directory = tempfile.mkdtemp(prefix="coterie-workloads-", dir="/var/tmp")
        os.chmod(self.directory, 0o755)
        self.records = os.path.join(self.directory, "records")
        os.mkdir(self.records)
        # Each pod has a user of its own.
        os.chmod(self.records, 0o1777)
        place = os.path.join(self.directory, "hosts")
        arguments = argparse.Namespace(count=count, binary=binary, dir=place, no_agents=False, tmpfs=None, keep_pods=True)
        try:
            with contextlib.redirect_stdout(io.StringIO()):
                hosts.up(arguments)
        except BaseException:
            shutil.rmtree(self.directory, ignore_errors=True)
            raise
        self.made = hosts.Hosts.load(place)
        self.names = self.made.names

    def close(self, keep):
        """Ends everything. With `keep`, the records and the agents' logs stay."""
        if keep:
            for name in self.names:
                shutil.copy(self.made.host(name)["log"], os.path.join(self.directory, f"agent-{name}.log"))
        self.made.remove()
        if keep:
            note(f"records and logs: {self.directory}")
        else:
            shutil.rmtree(self.directory, ignore_errors=True)

    # Agents

    def stop(self, name, number):
        """Sends a signal to an agent and waits for its end. Its pods go on."""
        agent = self.made.host(name)["agent"]
        hosts.send(agent, number)
        if not hosts.await_end(agent, 60):
            raise hosts.Failure(f"the agent of {name} did not end within 60 s of signal {number}")

    def start(self, name):
        self.made.start_agent(self.made.host(name))
        self.made.await_ready(self.made.host(name))
        self.made.await_agreement()

    def signal(self, name, number):
        hosts.send(self.made.host(name)["agent"], number)

    def cut_off(self, name):
        """No packet passes between the host and the others, until `heal`."""
        others = [other for other in self.names if other != name]
        self.made.cut([(name, other) for other in others] + [(other, name) for other in others])

    def heal(self, name):
        self.made.heal([name])

    # Commands

    def command(self, *words):
        """The words of a `coterie` that asks any of the hosts."""
        sockets = ",".join(host["socket"] for host in self.made.state["hosts"].values())
        return [self.made.state["binary"], "--address", sockets, *words]

    def inside(self, name, *words):
        """The words that run a command in the network of a host."""
        return self.made.inside(self.made.namespace(name), list(words))

    @contextlib.contextmanager
    def running(self, name, *words):
        """Has a server run in the network of a host."""
        with subprocess.Popen(self.inside(name, *words), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
            try:
                yield
            finally:
                server.terminate()

    def coterie(self, *words, seconds=60):
        done = subprocess.run(self.command(*words), capture_output=True, text=True, timeout=seconds)
        if done.returncode != 0:
            raise hosts.Failure(f"coterie {' '.join(words)} ended with {done.returncode}: {done.stderr.strip()}")
        return done.stdout

    def manifest(self, name, *documents):
        """Writes a file for `coterie apply`. JSON is YAML too."""
        path = os.path.join(self.directory, f"{name}.yaml")
        with open(path, "w") as file:
            file.write("\n---\n".join(json.dumps(document) for document in documents) + "\n")
        return path

    def deployment(self, name, replicas, template, limits):
        spec = {"replicas": replicas, "selector": {"matchLabels": template["metadata"]["labels"]}, "template": template}
        spec["strategy"] = {"type": "RollingUpdate", "rollingUpdate": limits}
        return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}

    def await_rollout(self, name, seconds=120):
        self.coterie("rollout", "status", f"deployment/{name}", "--timeout", f"{seconds}s", seconds=seconds + 10)

    # What pods do, and what they leave

    def copies(self):
        return beats.read(self.records)

    def programs(self):
        """Process id and start time of each program that a pod runs, without `coterie-init`."""
        records = os.stat(self.records)
        found = set()
        for entry in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError), open(f"/proc/{entry}/comm") as file:
                # The same directory is there in the containers of this cluster only.
                if os.path.samestat(os.stat(f"/proc/{entry}/root{beats.PLACE}"), records) and file.read() != "coterie-init\n":
                    found.add((int(entry), hosts.start_time(entry)))
        return found

    def remains(self):
        """How much of pods is on this machine."""
        data = [host["data"] for host in self.made.state["hosts"].values()]
        with open("/proc/self/mountinfo") as file:
            mounts = sum(self.directory in line for line in file)
        return {
            "processes": len(list(hosts.pod_processes(self.directory))) + len(self.programs()),
            "cgroups": len(list(hosts.pod_groups(data))),
            "mounts": mounts,
            "directories": sum(len(set(os.listdir(os.path.join(directory, "pods"))) - {".egress"}) for directory in data),
        }


def until(what, condition, seconds=60):
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise hosts.Failure(f"not within {seconds} s: {what}", 6)
        time.sleep(0.1)
