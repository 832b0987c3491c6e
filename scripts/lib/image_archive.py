"""Writes an image of single files as an archive that `coterie image import`, `ctr images import`, `docker load` and `podman load` take. The same
files make the same archive."""

import hashlib
import io
import json
import os
import sys
import tarfile

MACHINES = {"x86_64": "amd64", "aarch64": "arm64"}


def archive(write):
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT) as file:
        write(file)
    return buffer.getvalue()


def add(file, name, content, mode=0o644, time=0):
    info = tarfile.TarInfo(name)
    info.mode, info.mtime, info.size = mode, time, len(content)
    file.addfile(info, io.BytesIO(content))


def write(path, name, files, config, time=0):
    """Makes the image `name` with one layer. `files` has the path of each file here, its path in the image, and its mode."""
    def layer(file):
        directories = set()
        for source, target, mode in files:
            for end in [i for i, letter in enumerate(target) if letter == "/"]:
                if target[:end] not in directories:
                    directories.add(target[:end])
                    info = tarfile.TarInfo(target[:end])
                    info.type, info.mode, info.mtime = tarfile.DIRTYPE, 0o755, time
                    file.addfile(info)
            with open(source, "rb") as content:
                add(file, target, content.read(), mode, time)

    blobs = {}

    def blob(content, kind):
        digest = hashlib.sha256(content).hexdigest()
        blobs[digest] = content
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": "sha256:" + digest, "size": len(content)}

    content = blob(archive(layer), "layer.v1.tar")
    description = blob(json.dumps({
        "architecture": MACHINES[os.uname().machine], "os": "linux", "config": config,
        "rootfs": {"type": "layers", "diff_ids": [content["digest"]]}}).encode(), "config.v1+json")
    manifest = blob(json.dumps({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": description,
                                "layers": [content]}).encode(), "manifest.v1+json")
    # containerd needs the whole name, with its registry.
    whole = name if "/" in name else "docker.io/library/" + name
    index = {"schemaVersion": 2, "manifests": [{**manifest, "annotations": {
        "io.containerd.image.name": whole, "org.opencontainers.image.ref.name": name.rsplit(":", 1)[-1]}}]}

    def place(entry):
        return "blobs/sha256/" + entry["digest"].split(":")[1]

    # Docker before version 25 reads manifest.json only.
    docker = [{"Config": place(description), "RepoTags": [name], "Layers": [place(content)]}]
    with open(path, "wb") as file:
        def everything(tar):
            add(tar, "oci-layout", b'{"imageLayoutVersion":"1.0.0"}', time=time)
            add(tar, "index.json", json.dumps(index).encode(), time=time)
            add(tar, "manifest.json", json.dumps(docker).encode(), time=time)
            for digest, content in blobs.items():
                add(tar, "blobs/sha256/" + digest, content, time=time)
        file.write(archive(everything))


def write_coterie(path, name, program, console=None, notices=None, time=0):
    """The image of Coterie, whose programs need no library."""
    files = [(program, "usr/bin/coterie", 0o755), (console, "usr/bin/coterie-console", 0o755), (notices, "usr/share/doc/coterie/NOTICES", 0o644),
             (os.path.join(os.path.dirname(program), "coterie-init-static"), "usr/bin/coterie-init", 0o755)]
    write(path, name, [file for file in files if file[0]],
          {"Entrypoint": ["coterie"], "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"]}, time)


if __name__ == "__main__":
    path, name, program, time, notices, *console = sys.argv[1:]
    write_coterie(path, name, program, *console, notices=notices, time=int(time))
