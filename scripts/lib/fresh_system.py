"""Fresh Debian systems for scripts/fresh: a file system of layers, as images of containers have, with name spaces of its own.

A layer is a directory that holds what one step has changed. The steps that every run needs (the base system, the packages
that swift.org lists for the toolchain) stay in a cache, so that only the first run downloads them. When a system ends, all
its processes, mounts, cgroups and files go with it, however the run ended.
"""

import fcntl
import glob
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
SUITE = "bookworm"
MIRROR = os.environ.get("DEBIAN_MIRROR", "http://deb.debian.org/debian")
CACHE = os.environ.get("COTERIE_FRESH_CACHE", "/var/cache/coterie-fresh")

# https://www.swift.org/install/linux/tarball, Debian 12; the toolchain itself is bound in.
SWIFT_PACKAGES = (
    "binutils-gold gcc git libcurl4-openssl-dev libedit-dev libicu-dev libncurses-dev libpython3-dev libsqlite3-dev "
    "libstdc++-12-dev libxml2-dev pkg-config tzdata uuid-dev"
)
SWIFT = "/opt/swift/usr"
# Whom this machine trusts: its network may have an authority of its own.
CERTIFICATES = "/opt/certificates"

CONTROLLERS = ("memory", "cpu", "cpuacct", "pids")

# The first process of a system. Its standard input is held by the script that made the system: when that ends, for whatever
# reason, this process ends, and with it everything in its process name space. bash reaps what others leave behind.
FIRST_PROCESS = r"""
set -eu
root=$1 lower=$2 own=$3
shift 3
mount -t overlay overlay -o "lowerdir=$lower,upperdir=$own/changes,workdir=$own/work" "$root"
cd "$root"
mkdir -p proc sys dev run tmp var/tmp .before
mount -t proc proc proc
mount --rbind /sys sys
mount --rbind /dev dev
mount -t tmpfs -o mode=1777 tmpfs dev/shm
mount -t tmpfs -o mode=0755 tmpfs run
# Agents with their data there mount overlays, which cannot write to another overlay.
mount --bind "$own/tmp" tmp
mount --bind "$own/var-tmp" var/tmp
for bind in "$@"; do          # MODE:SOURCE:TARGET
    mode=${bind%%:*} paths=${bind#*:}
    mkdir -p ".${paths#*:}"
    mount --bind "${paths%%:*}" ".${paths#*:}"
    if [ "$mode" = ro ]; then mount -o remount,bind,ro ".${paths#*:}"; fi
done
pivot_root . .before
exec chroot . /bin/bash -c 'umount -l /.before; rmdir /.before; hostname fresh; echo ready; while read -r _; do :; done'
"""


class Failure(Exception):
    """A step that did not do what it should; the text says which and why."""


def note(text):
    print(text, flush=True)


def check_machine():
    """What a fresh system takes of this machine, or a Failure with the remedy."""
    if os.geteuid() != 0:
        raise Failure("a fresh system needs root (run: sudo scripts/fresh …)")
    missing = [name for name in ("debootstrap", "unshare", "nsenter") if shutil.which(name) is None]
    if missing:
        environment = dict(os.environ, DEBIAN_FRONTEND="noninteractive")
        packages = ["debootstrap", "util-linux"]
        done = subprocess.run(["apt-get", "update", "-qq"], env=environment)
        if done.returncode == 0:
            done = subprocess.run(["apt-get", "install", "-qq", "-y", "--no-install-recommends", *packages], env=environment,
                                  stdout=subprocess.DEVNULL)
        if done.returncode != 0:
            raise Failure(f"{', '.join(missing)} not found (run: apt-get install {' '.join(packages)})")


def toolchain():
    """The directory that holds bin/swift on this machine."""
    swift = shutil.which("swift") or (f"{SWIFT}/bin/swift" if os.path.exists(f"{SWIFT}/bin/swift") else None)
    if swift is None:
        raise Failure("swift is not on the PATH (see https://www.swift.org/install/linux)")
    return os.path.dirname(os.path.dirname(os.path.realpath(swift)))


def git_mirrors():
    """`url.DIRECTORY.insteadOf` of this machine's git: where it reads packages from a local copy, a fresh system does too."""
    text = subprocess.run(["git", "config", "--get-regexp", r"^url\..*\.insteadof$"], capture_output=True, text=True).stdout
    pairs = []
    for line in text.splitlines():
        key, _, address = line.partition(" ")
        pairs.append((key[len("url."):-len(".insteadof")], address))
    return pairs


def apt_settings():
    """How this machine's apt reaches the network, as a file for /etc/apt/apt.conf.d."""
    text = subprocess.run(["apt-config", "dump"], capture_output=True, text=True).stdout
    wanted = ("Acquire::http", "Acquire::https", "Acquire::Check-", "Acquire::Retries")
    kept = [line for line in text.splitlines() if line.startswith(wanted) and not line.endswith('"";')]
    return "\n".join(['Acquire::Retries "5";', *kept, ""])


def clone(directory):
    """What somebody gets who clones this repository, with the changes that are not committed yet."""
    subprocess.run(["git", "clone", "--quiet", "--no-hardlinks", ROOT, directory], check=True)
    listed = subprocess.run(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=ROOT, check=True,
                            capture_output=True).stdout.split(b"\0")
    for name in filter(None, listed):
        source, target = os.path.join(os.fsencode(ROOT), name), os.path.join(os.fsencode(directory), name)
        if os.path.lexists(source):
            os.makedirs(os.path.dirname(target), exist_ok=True)
            shutil.copy2(source, target, follow_symlinks=False)
        elif os.path.lexists(target):
            os.remove(target)


# --- Layers


def remove(directory):
    """Removes a layer. Layers hold whiteouts and files of any mode, which root may remove."""
    shutil.rmtree(directory, ignore_errors=True)


def new_layer():
    """An empty directory for a layer or for work; the caller removes it. Its name has the number of this process."""
    layer = tempfile.mkdtemp(prefix=f"coterie-fresh-{os.getpid()}-", dir=CACHE)
    os.chmod(layer, 0o755)
    return layer


def remove_what_others_left():
    """The directories and cgroups of runs that were killed."""
    os.makedirs(CACHE, exist_ok=True)
    left = [path for pattern in [CACHE + "/coterie-fresh-*", *find_groups("coterie-fresh-*")] for path in glob.glob(pattern)]
    for path in left:
        if not os.path.exists("/proc/" + os.path.basename(path).split("-")[2]):
            remove_groups([path]) if path.startswith("/sys/") else remove(path)


def cached_layer(name, recipe, make):
    """The cached directory of a step, made by `make(directory)` if its recipe is new or its cache is gone."""
    path = os.path.join(CACHE, f"{name}-{hashlib.sha256(recipe.encode()).hexdigest()[:12]}")
    os.makedirs(CACHE, exist_ok=True)
    with open(path + ".lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not os.path.isdir(path):
            unfinished = path + ".unfinished"
            remove(unfinished)
            make(unfinished)
            os.rename(unfinished, path)
    return path


def debian(suite=SUITE):
    """Debian as debootstrap's smallest variant makes it. Debian 12 has its updates among its sources."""
    updates = [(MIRROR, f"{SUITE}-updates"), (MIRROR + "-security", f"{SUITE}-security")] if suite == SUITE else []
    sources = "".join(f"deb {address} {name} main\n" for address, name in [(MIRROR, suite), *updates])
    settings = apt_settings()

    def make(directory):
        note(f"== Making a fresh Debian {suite} (debootstrap, minbase; kept for later runs)")
        done = subprocess.run(["debootstrap", "--variant=minbase", suite, directory, MIRROR], capture_output=True, text=True)
        if done.returncode != 0:
            raise Failure("debootstrap failed: " + "\n".join(done.stdout.splitlines()[-5:]) + done.stderr)
        for path, text in {"etc/apt/sources.list": sources, "etc/apt/apt.conf.d/90machine": settings,
                           "etc/resolv.conf": open("/etc/resolv.conf").read(), "etc/hostname": "fresh\n",
                           "etc/hosts": "127.0.0.1 localhost fresh\n"}.items():
            with open(os.path.join(directory, path), "w") as file:
                file.write(text)
        forget_packages(directory)
    return [cached_layer("debian", suite + sources + settings, make)]


def forget_packages(directory):
    """Lists and archives of apt are not part of a fresh system: whoever installs something has to fetch them."""
    for path in glob.glob(directory + "/var/lib/apt/lists/*") + glob.glob(directory + "/var/cache/apt/*"):
        shutil.rmtree(path) if os.path.isdir(path) and not os.path.islink(path) else os.remove(path)


def with_packages(layers, name, packages):
    """The layers and one more, in which Debian's packages are installed."""
    def make(directory):
        note(f"== Installing {packages} in it (kept for later runs)")
        with System(layers) as system:
            system.check("apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends "
                         + packages + " >/dev/null")
            os.rename(system.keep_changes(), directory)
            forget_packages(directory)
    return layers + [cached_layer(name, "\n".join(layers) + packages, make)]


def swift_system(layers=None):
    """The layers of Debian 12 with all that swift.org lists for the toolchain, which `SWIFT_BINDS` brings."""
    return with_packages(layers or debian(), "swift", SWIFT_PACKAGES)


def certificate_binds():
    """This machine's certificate authorities, so that pip can reach PyPI through the same proxy or mirror."""
    return [("ro", "/etc/ssl/certs", CERTIFICATES)] if os.path.exists("/etc/ssl/certs/ca-certificates.crt") else []


def swift_binds():
    binds = [("ro", toolchain(), SWIFT), *certificate_binds()]
    for directory in sorted({directory for directory, _ in git_mirrors() if os.path.isdir(directory)}):
        binds.append(("ro", directory, directory.rstrip("/")))
    return binds


# --- Systems


class System:
    """One running system on some layers: `with System(layers) as system: system.check("apt-get update")`."""

    def __init__(self, layers, binds=(), network=True):
        self.own = new_layer()
        self.root = os.path.join(self.own, "root")
        self.changes = os.path.join(self.own, "changes")
        for name, mode in (("root", 0o755), ("changes", 0o755), ("work", 0o755), ("tmp", 0o1777), ("var-tmp", 0o1777)):
            os.mkdir(os.path.join(self.own, name))
            os.chmod(os.path.join(self.own, name), mode)
        self.groups = make_groups(os.path.basename(self.own))
        spaces = ["--mount", "--pid", "--uts", "--ipc"] + ([] if network else ["--net"])
        self.spaces = spaces
        words = ["unshare", *spaces, "--fork", "--kill-child", "--propagation", "private", "bash", "-c", FIRST_PROCESS,
                 "first", self.root, ":".join(reversed(layers)), self.own, *[":".join(bind) for bind in binds]]
        self.first = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, preexec_fn=self.join_groups,
                                      start_new_session=True)
        if self.first.stdout.readline() != b"ready\n":
            self.end()
            self.clear()
            raise Failure("a fresh system did not start (its reason stands above)")
        with open(f"/proc/{self.first.pid}/task/{self.first.pid}/children") as file:
            self.pid = int(file.read().split()[0])
        if not network:
            subprocess.run(["nsenter", f"--net=/proc/{self.pid}/ns/net", sys.executable, "-c", LOOPBACK_UP], check=True)
        self.environment = {
            "HOME": "/root", "USER": "root", "LOGNAME": "root", "SHELL": "/bin/bash", "LANG": "C.UTF-8", "TERM": "xterm",
            "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        }
        if any(target == SWIFT for _, _, target in binds):
            self.environment["PATH"] += f":{SWIFT}/bin"
            self.write_git_mirrors()
        if any(target == CERTIFICATES for _, _, target in binds):
            self.environment["PIP_CERT"] = CERTIFICATES + "/ca-certificates.crt"

    def write_git_mirrors(self):
        text = "".join(f'[url "{directory}"]\n\tinsteadOf = {address}\n' for directory, address in git_mirrors())
        if text:
            self.run(["sh", "-c", 'printf %s "$1" >> /etc/gitconfig; printf "[safe]\\n\\tdirectory = *\\n" >> /etc/gitconfig', "sh",
                      text])

    def join_groups(self):
        for group in self.groups:
            with open(os.path.join(group, "cgroup.procs"), "w") as file:
                file.write("0")

    def words(self, command, directory="/root"):
        """The words of this machine's command that runs `command` in the system."""
        inside = ["env", "-i", *[f"{k}={v}" for k, v in self.environment.items()], "sh", "-c", 'cd "$0" && exec "$@"', directory]
        command = ["bash", "-c", command] if isinstance(command, str) else list(command)
        return ["nsenter", "--target", str(self.pid), *self.spaces, "--root", "--", *inside, *command]

    def popen(self, command, directory="/root", **more):
        return subprocess.Popen(self.words(command, directory), preexec_fn=self.join_groups, **more)

    def run(self, command, directory="/root", **more):
        """Runs a line of bash, or words; gives what subprocess.run gives."""
        return subprocess.run(self.words(command, directory), preexec_fn=self.join_groups,
                              **{"stdin": subprocess.DEVNULL, **more})

    def check(self, command, directory="/root"):
        done = self.run(command, directory)
        if done.returncode != 0:
            raise Failure(f"exit code {done.returncode}: {command}")

    def path(self, inside):
        """Where this machine finds a file that the system has; binds, /tmp and /var/tmp excepted."""
        return f"/proc/{self.pid}/root{inside}"

    def end(self):
        """Ends every process of the system; its mounts go with them."""
        if self.first.poll() is None:
            self.first.stdin.close()
            try:
                self.first.wait(10)
            except subprocess.TimeoutExpired:
                os.killpg(self.first.pid, signal.SIGKILL)
                self.first.wait()

    def keep_changes(self):
        """Ends the system; gives what was changed in it as a layer, which the caller removes."""
        self.end()
        layer = new_layer()
        os.rename(self.changes, layer)
        return layer

    def clear(self):
        remove_groups(self.groups)
        remove(self.own)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.end()
        self.clear()


# Sets the flag UP of the interface lo: a system without iproute2 has no other way.
LOOPBACK_UP = """
import fcntl, socket, struct
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
fcntl.ioctl(s, 0x8914, struct.pack("16sh", b"lo", 1))
"""


def find_groups(name):
    """The cgroups of that name under each controller that this machine offers, below the groups that this process is in."""
    with open("/proc/self/cgroup") as file:
        own = {part: path for _, names, path in (line.rstrip("\n").split(":", 2) for line in file) for part in names.split(",")}
    mounts = {controller: f"/sys/fs/cgroup/{controller}" for controller in CONTROLLERS if controller in own}
    return [mount + own[controller].rstrip("/") + "/" + name for controller, mount in mounts.items() if os.path.isdir(mount)]


def make_groups(name):
    """A cgroup for the system under each controller, so that the pods that it runs leave nothing behind."""
    groups = find_groups(name)
    for group in groups:
        os.mkdir(group)
    return groups


def remove_groups(groups):
    """Processes that were killed may take a moment to leave a group."""
    deadline = time.monotonic() + 10
    for group in groups:
        for directory, _, _ in os.walk(group, topdown=False):
            while True:
                try:
                    os.rmdir(directory)
                    break
                except OSError as error:
                    if time.monotonic() > deadline:
                        note(f"   left behind: {directory}: {error.strerror}")
                        break
                    time.sleep(0.05)
