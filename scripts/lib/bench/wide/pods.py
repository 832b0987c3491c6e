"""Pods, images and a cluster's administration, beside the plain tools that do the same on one machine."""

import json
from collections.abc import Iterator, Sequence

from bench.wide.case import Case, Peer
from bench.wide.desk import XARGS, Desk
from bench.wide.inputs import IMAGE, write_image

SANDBOX = "unshare --net --pid --mount --uts --ipc --fork --mount-proc"


def spec(line: str, image: str = "localhost/host", shell: Sequence[str] = ("sh", "-c")) -> dict[str, object]:
    return {"terminationGracePeriodSeconds": 0, "containers": [{"name": "app", "image": image, "command": [*shell, line]}]}


def cases(desk: Desk) -> Iterator[Case]:
    desk.up()

    def manifest(name: str, version: str, kind: str, content: dict[str, object]) -> str:
        (desk.directory / f"{name}.json").write_text(json.dumps({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": content}))
        return f"coterie apply --wait --timeout 5m -f {name}.json >&2"

    def remove(name: str) -> str:
        return f"coterie delete -f {name}.json || true; while coterie get pods | grep -q ^{name}; do sleep 0.1; done"

    count, labels = desk.pick(1, 100), {"app": "many"}
    # The times of a Deployment include the second for which it watches each new pod.
    deploy = manifest("many", "apps/v1", "Deployment", {
        "replicas": count, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec("exec sleep 9999")}})
    sandboxes = [Peer("unshare", f"seq {count} | {XARGS} -n1 {SANDBOX} true")]
    yield Case("pod.apply", f"apply --wait, {count} pods", deploy, sandboxes, reset=remove("many"))
    yield Case("pod.get", f"get pods, {count} pods", "coterie get pods | grep -c ^many", [Peer("ps", f"ps ax >/dev/null; echo {count}")], prepare=deploy)
    yield Case("pod.rollout", f"rollout restart, {count} pods", "coterie rollout restart deployment/many >&2; coterie rollout status deployment/many --timeout 5m >&2",
               sandboxes, prepare=deploy)
    desk.run(remove("many"))
    batch = manifest("batch", "batch/v1", "Job", {"completions": count, "parallelism": 3, "template": {"spec": spec("true") | {"restartPolicy": "Never"}}})
    yield Case("pod.job", f"a Job of {count} pods", f"{batch}; coterie wait --for condition=Complete job/batch --timeout 5m >&2", sandboxes, reset=remove("batch"))
    desk.run(remove("batch"))

    lines, size = desk.pick(1000, 150_000), desk.pick(5, 200)
    talk = manifest("talk", "v1", "Pod", spec(f"seq {lines}; exec sleep 9999"))
    talk += f"""; seq {lines} >talk; head -c {size}000000 /dev/urandom >blob; mkdir -p copy
                timeout 60 bash -c 'until [ "$(coterie logs talk --tail 1)" = {lines} ]; do sleep 0.1; done'"""
    yield Case("pod.logs", f"logs, {lines} lines", "coterie logs talk | cksum", [Peer("cat", "cat talk | cksum")], prepare=talk)
    yield Case("pod.exec", f"exec -i, {size} MB", "coterie exec talk -i -- cksum <blob", [Peer("a pipe", f"cat blob | {SANDBOX} cksum")], prepare=talk)
    yield Case("pod.cp", f"cp, {size} MB", "coterie cp blob talk:/tmp/blob; coterie exec talk -- sh -c 'cksum </tmp/blob'",
               [Peer("tar | tar", "tar c blob | tar xC copy; cksum <copy/blob")], prepare=talk)

    unpack = "mkdir layers root; tar xf image.tar -C layers; sha256sum layers/blobs/*/* >&2; tar xf $(ls -S layers/blobs/*/* | head -1) -C root; sync -f root"
    start = manifest("packed", "v1", "Pod", spec("/busybox sleep 9999", IMAGE, ["/busybox", "sh", "-c"]))
    yield Case("image.first", f"import and run an image of {size} MB",
               f"coterie image import image.tar >&2; {start}; coterie exec packed -- /busybox md5sum /content",
               [Peer("tar, sha256sum and chroot", f"{unpack}; {SANDBOX} chroot root /busybox md5sum /content")],
               renew=lambda: write_image(desk.directory, size * 10**6), reset=f"rm -rf layers root; {remove('packed')}")

    jobs = desk.pick(1000, 200_000)
    yield Case("admin.snapshot", f"snapshot save, {jobs} queue jobs", "coterie snapshot save saved >&2",
               [Peer("cp and sync", "cp jobs saved; sync saved")], prepare=f"seq -f %0100g {jobs} >jobs; coterie queue put kept --lines jobs", reset="rm -f saved")
    if desk.is_small:
        yield Case("pod.one", "apply --wait, a plain pod", manifest("one", "v1", "Pod", spec("exec sleep 9999")), sandboxes, reset=remove("one"))
        manifest("alone", "v1", "Pod", spec("echo 1") | {"restartPolicy": "Never"})
        yield Case("pod.run", "run, one pod without a cluster", "coterie run --pod alone.json", [Peer("unshare", f"{SANDBOX} echo [app] 1")])
        yield Case("admin.status", "status", "coterie status >/dev/null", [Peer("ps", "ps ax >/dev/null")])
        yield Case("admin.credential", "credential create", "coterie credential create --role operator --file key >&2",
                   [Peer("ssh-keygen", "ssh-keygen -q -t ed25519 -N '' -f key")], reset="rm -f key")
