from vm import systems
from vm.commands import expect, expect_text, until
from vm.hosts import Host, VirtualMachine
from vm.lab import Lab, await_cluster, form_cluster

#: Every host has the same accounts and the same folders, so a host that mounts nothing has a lookalike.
ACCOUNTS = """
groupadd --gid 2000 study
mkdir /shared
for entry in alice:2001 bob:2002; do
  user=${entry%:*}
  useradd --create-home --uid ${entry#*:} --groups study $user
  install --directory --mode 700 --owner $user --group $user /shared/$user
done
"""
EXPORT = "echo '/shared *(rw,root_squash,no_subtree_check)' >/etc/exports; systemctl restart nfs-server"


def as_user(user: str, command: str) -> str:
    """A script that runs a command in the user's folder with the user's credential."""
    return f"runuser --user {user} -- env --chdir /shared/{user} HOME=/home/{user} COTERIE_KEY_FILE=/home/{user}/key {command}"


def refusal(host: Host, script: str) -> str:
    done = host.attempt(script)
    return done.stderr if done.returncode else f"it was allowed: {script}"


def check(lab: Lab) -> None:
    """--here for two users with private folders on NFS, and a host that lacks the mount"""
    system = systems.server(lab.debian, systems.NFS)
    hosts = [lab.add(VirtualMachine(lab.next_name(), system, lab.next_directory(), lab.network)) for _ in range(3)]
    server, client, _ = hosts
    for host in hosts:
        host.await_boot()
        host.install(lab.package)
        host.run(ACCOUNTS.strip())
    server.run(EXPORT)
    client.run(f"mount -t nfs4 {server.address}:/shared /shared")
    form_cluster(hosts)

    coterie = f"coterie --address {client.address}:7630"
    for user in ("alice", "bob"):
        client.run(f"coterie credential create --role runner --account {user} --file /home/{user}/key; chown {user} /home/{user}/key")
    client.run("coterie credential create --role operator --file /root/operator.key")
    job = f"{coterie} scatter --here --index 1 --leaf 'touch planted'"
    expect_text("it is off until the nodes list the directory", refusal(client, as_user("alice", job)), "shares no directories")
    for host in hosts:
        host.run("echo 'shared-dir: [/shared]' >>/etc/coterie/agent.yaml; systemctl restart coterie")
        await_cluster(hosts)

    for user, other in (("alice", "bob"), ("bob", "alice")):
        leaf = f"touch $COTERIE_NODE; id -Gn; touch ../{other}/planted || true; cat /etc/coterie/*.key /var/lib/coterie/keys/* || true"
        for host in (server, client):
            printed = client.run(as_user(user, f"{coterie} scatter --here --on kubernetes.io/hostname={host.name} --index 1 --leaf '{leaf}'"))
            expect(f"{user} has its groups on {host.name}, and sees no key", printed, f"{user} study")
        owners = server.run(f"cd /shared/{user}; stat -c '%n %U' *")
        expect(f"{user} writes as itself", owners.splitlines(), [f"{server.name} {user}", f"{client.name} {user}"])
    elsewhere = refusal(client, as_user("alice", f"{job} --on kubernetes.io/hostname={hosts[2].name}"))
    expect_text("the host without the mount is refused", elsewhere, "another directory than the submitter's")
    nodes = client.run(as_user("alice", f"{coterie} scatter --here --retries 1 --index 12 --leaf 'echo $COTERIE_NODE' --merge 'sort -u'"))
    expect("a job uses only the hosts that share the folder", set(nodes.split()) <= {server.name, client.name})

    client.run(as_user("alice", f"{coterie} scatter --here --detach --name held --index 1 --leaf 'echo $COTERIE_POD >pod; sleep 9999'"))
    until("the shard runs", lambda: server.run("cat /shared/alice/pod 2>/dev/null || true"))
    pod = server.run("cat /shared/alice/pod")
    expect("alice enters her pod", client.run(as_user("alice", f"{coterie} exec {pod} -- id -un")), "alice")
    others = {"bob": as_user("bob", coterie), "an operator": f"cd /shared; COTERIE_KEY_FILE=/root/operator.key {coterie}", "root": "cd /shared; coterie"}
    for who, program in others.items():
        expect_text(f"{who} cannot exec", refusal(client, f"{program} exec {pod} -- touch planted"), "runs as alice")
        expect_text(f"{who} cannot cp", refusal(client, f"{program} cp /etc/passwd {pod}:/shared/alice/planted"), "runs as alice")
    client.run("coterie gather cancel held")
    for who, program in others.items():
        retry = refusal(client, f"{program} gather retry held --leaf 'touch planted'")
        expect_text(f"{who} cannot retry", retry, "somebody else's" if who == "bob" else "runs as alice")
        if who != "bob":
            expect_text(f"{who} cannot submit", refusal(client, f"{program} scatter --here --index 1 --leaf true"), "bound to an account")
    expect("nothing was planted", server.run("find /shared -name planted"), "")
    expect_text("the audit log names the account", client.run("cat /var/lib/coterie/audit.log"), '"account":"alice"')
