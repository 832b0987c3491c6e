"""A user's machine with the command line and the Python client, and hosts that it reaches through ssh."""

import contextlib
import shlex
import shutil
import subprocess
from pathlib import Path

import cloudpickle
import pathspec
from cluster import REPOSITORY, until
from ssh_lab import ACCOUNTS, install_programs, lab

HOME_POD = """
{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"volumes": [{"name": "h", "hostPath": {"path": "/home"}}],
 "containers": [{"name": "c", "image": "localhost/host", "command": ["true"], "volumeMounts": [{"name": "h", "mountPath": "/mnt"}]}]}}
"""
#: Runs a command on which the system call in the first argument fails with the error in the second.
DENY = """
import errno, os, seccomp, sys
rules = seccomp.SyscallFilter(seccomp.ALLOW)
rules.set_attr(seccomp.Attr.CTL_NNP, 0)
rules.add_rule(seccomp.ERRNO(getattr(errno, sys.argv[2])), sys.argv[1])
rules.load()
os.execvp(sys.argv[3], sys.argv[3:])
"""


def job(line, flags=""):
    return f"coterie scatter --retries 0 --index 1 {flags} --leaf {shlex.quote(line)}"


def denying(call, error):
    return shlex.join(["/usr/bin/python3", "-c", DENY, call, error])


def python(source, *arguments):
    return "PYTHONPATH=/home/python " + shlex.join(["python3", "-c", source, *map(str, arguments)])


def configure_sshd(host, line="", wrapper=""):
    host.run(f"echo {line} >>/etc/lab-sshd && kill $(pgrep -ox sshd)", "root")
    until("sshd has ended", lambda: host.attempt("exec 3<>/dev/tcp/127.0.0.1/22", "root").returncode != 0)
    host.run(wrapper + " /usr/sbin/sshd -f /etc/lab-sshd -E /tmp/sshd.log </dev/null &>/dev/null", "root")
    until("sshd listens", lambda: host.attempt("exec 3<>/dev/tcp/127.0.0.1/22", "root").returncode == 0)


@contextlib.contextmanager
def machines(programs, *names):
    with lab(dict.fromkeys(["desk", *names])) as (home, hosts):
        install_programs(programs, home)
        shutil.copytree(REPOSITORY / "clients/python/src", home / "python")
        for package in (cloudpickle, pathspec):
            shutil.copytree(Path(package.__file__).parent, home / "python" / package.__name__)
        yield hosts


@contextlib.contextmanager
def behind_a_jump_host(programs, *names):
    """Yields the desk, the jump host and the others. The desk reaches only port 22 of the jump host, and the others forbid forwarding."""
    with machines(programs, "labgate", *names) as (desk, gate, *hosts):
        desk.firewall(f"-A OUTPUT -p tcp -d {gate.address} --dport 22 -j ACCEPT")
        desk.firewall("-A OUTPUT -o eth0 -p tcp -j DROP")
        for user in ACCOUNTS:
            desk.run("printf 'Host lab?\\n  ProxyJump labgate\\n' >.ssh/config", user)
        for host in hosts:
            configure_sshd(host, "DisableForwarding yes")
        yield desk, gate, hosts


@contextlib.contextmanager
def running(host, line):
    with subprocess.Popen(host.words(line, "ada"), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def relays(desk):
    return [line for line in desk.processes() if " ssh-relay " in line]
