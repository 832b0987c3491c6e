from vm import workloads
from vm.commands import expect, until
from vm.hosts import Host
from vm.lab import Lab, await_cluster, form_cluster


def member_versions(host: Host) -> dict[str, str]:
    return {member["name"]: member["version"] for member in host.json("members")["members"] if member["state"] == "alive"}


def check(lab: Lab) -> None:
    """apt upgrades three hosts from the last release, one at a time, with running work"""
    hosts = lab.boot(containers=3, package=lab.old_package)
    form_cluster(hosts)
    first = hosts[0]
    old_level = first.json("status")["featureLevel"]["cluster"]
    old_version = member_versions(first)[first.name]
    workloads.start_database(first)
    job = first.run("coterie queue put mail", input="survives")
    workloads.start_long_job(first, "long", 120)
    for host in hosts:
        host.install(lab.package)
        await_cluster(hosts)
        expect(f"{host.name} runs the new agent", member_versions(host)[host.name] != old_version)
    # A release need not add a feature level.
    new_level = first.json("status")["featureLevel"]["node"]
    until("the cluster runs the new release's feature level", lambda: first.json("status")["featureLevel"]["cluster"] == new_level >= old_level)
    expect("the pod was never stopped", workloads.database_log(first), ["started"])
    expect("the queue is whole", workloads.job_bodies(first, [job]), ["survives"])
    expect("the running job gives the exact result", first.run("coterie gather result long"), workloads.squares(120))
    workloads.check_job(first)

    name = first.json("get pod database-0")["spec"]["nodeName"]
    holder = next(host for host in hosts if host.name == name)
    holder.run("systemctl stop coterie")
    holder.reboot()
    await_cluster(hosts)
    expect("a pod of the old release gets its grace period at the next reboot", workloads.database_log(first), ["started", "flushed", "started"])
