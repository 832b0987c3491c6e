"""Images of containers that consist of Debian's packages, as a build by Dockerfile would make them: a layer with the base system, which all
have in common, and one with what the packages add to it."""

import gzip
import hashlib
import io
import json
import os
import stat
import tarfile

import fresh_system

OPAQUE = ("trusted.overlay.opaque", "user.overlay.opaque")

# Names and packages, files to add, and the configuration as images have it. The programs are as Debian ships them.
IMAGES = {
    "nginx": {
        "packages": "nginx-light",
        "config": {"Cmd": ["nginx", "-g", "daemon off;"], "StopSignal": "SIGQUIT", "ExposedPorts": {"80/tcp": {}}},
    },
    "redis": {
        "packages": "redis-server",
        "config": {"Entrypoint": ["redis-server"], "Cmd": ["--protected-mode", "no", "--dir", "/data"], "User": "redis",
                   "WorkingDir": "/data", "Volumes": {"/data": {}}},
        "files": {"data/": ("redis", 0o755)},
    },
    "postgres": {
        "packages": "postgresql",
        "config": {"Entrypoint": ["/usr/local/bin/start"], "Cmd": ["postgres"], "StopSignal": "SIGINT",
                   "Env": ["PATH=/usr/lib/postgresql/15/bin:/usr/local/bin:/usr/bin:/bin", "PGDATA=/var/lib/postgresql/data"]},
        # As the well-known image does: root gives the directory to the user postgres, who makes the database in it.
        "files": {"usr/local/bin/start": (None, 0o755, """#!/bin/sh
set -e
if [ "$(id -u)" = 0 ]; then
    mkdir -p "$PGDATA" /var/run/postgresql
    chown -R postgres:postgres "$PGDATA" /var/run/postgresql
    chmod 700 "$PGDATA"
    exec setpriv --reuid postgres --regid postgres --init-groups "$0" "$@"
fi
[ -s "$PGDATA/PG_VERSION" ] || initdb --auth trust >/dev/null
exec "$@"
""")},
    },
    "webapp": {
        "packages": "gunicorn python3-flask python3-redis",
        "config": {"Cmd": ["gunicorn", "--bind", "0.0.0.0:8000", "app:app"], "WorkingDir": "/app", "User": "1000:1000",
                   "Env": ["GREETING=hello"]},
        "files": {"app/app.py": (None, 0o644, """import os
from flask import Flask

app = Flask(__name__)


@app.route("/")
def greet():
    return os.environ["GREETING"] + " from user " + str(os.getuid())
""")},
    },
}


def user_id(layers, name):
    """The number of a user, as the topmost layer that has a list of them knows it."""
    for layer in reversed(layers):
        path = os.path.join(layer, "etc/passwd")
        if os.path.isfile(path):
            with open(path) as file:
                return next(int(line.split(":")[2]) for line in file if line.startswith(name + ":"))
    raise KeyError(name)


def pack(layer, path):
    """Writes a layer as an archive. Overlayfs marks removed files by devices and attributes, archives do by names."""
    with tarfile.open(path, "w:gz", compresslevel=1) as archive:
        def mark(name):
            archive.addfile(tarfile.TarInfo(name))

        for directory, names, files in os.walk(layer):
            inside = os.path.relpath(directory, layer)
            entries = [] if inside == "." else [directory]
            if entries and any(attribute in os.listxattr(directory) for attribute in OPAQUE):
                mark(os.path.join(inside, ".wh..wh..opq"))
            entries += [os.path.join(directory, name) for name in files + [n for n in names if os.path.islink(os.path.join(directory, n))]]
            for entry in entries:
                info, name = os.lstat(entry), os.path.relpath(entry, layer)
                if stat.S_ISCHR(info.st_mode) and info.st_rdev == 0:
                    mark(os.path.join(os.path.dirname(name), ".wh." + os.path.basename(name)))
                elif not stat.S_ISSOCK(info.st_mode):
                    archive.add(entry, name, recursive=False)


def pack_files(layers, files, path):
    with tarfile.open(path, "w:gz") as archive:
        for name, (owner, mode, *text) in files.items():
            info = tarfile.TarInfo(name.rstrip("/"))
            info.mode = mode
            info.uid = info.gid = user_id(layers, owner) if owner else 0
            content = text[0].encode() if text else b""
            info.size = len(content)
            info.type = tarfile.REGTYPE if text else tarfile.DIRTYPE
            archive.addfile(info, io.BytesIO(content))


def digest_of(file):
    digest = hashlib.sha256()
    with file:
        while piece := file.read(1 << 20):
            digest.update(piece)
    return digest.hexdigest()


class Layout:
    """A directory in OCI's image layout."""

    def __init__(self, directory):
        self.directory = directory
        self.entries = []
        self.packed = {}
        # The digest of each layer's archive before its compression.
        self.contents = {}
        os.makedirs(os.path.join(directory, "blobs/sha256"))
        with open(os.path.join(directory, "oci-layout"), "w") as file:
            file.write('{"imageLayoutVersion":"1.0.0"}')

    def take(self, path, kind):
        digest = digest_of(open(path, "rb"))
        size = os.path.getsize(path)
        os.rename(path, os.path.join(self.directory, "blobs/sha256", digest))
        return {"mediaType": f"application/vnd.oci.image.{kind}", "digest": "sha256:" + digest, "size": size}

    def document(self, value, kind):
        path = os.path.join(self.directory, "document")
        with open(path, "w") as file:
            json.dump(value, file)
        return self.take(path, kind)

    def layer(self, write, key=None):
        """Adds what `write(path)` writes as a layer, once for each key."""
        if key is None or key not in self.packed:
            path = os.path.join(self.directory, "layer")
            write(path)
            content = "sha256:" + digest_of(gzip.open(path))
            entry = self.take(path, "layer.v1.tar+gzip")
            self.contents[entry["digest"]] = content
            if key is None:
                return entry
            self.packed[key] = entry
        return self.packed[key]

    def add(self, name, layers, config, files):
        entries = [self.layer(lambda path, layer=layer: pack(layer, path), layer) for layer in layers]
        if files:
            entries.append(self.layer(lambda path: pack_files(layers, files, path)))
        self.add_packed(name, entries, config)

    def add_packed(self, name, entries, config):
        """Adds an image of layers that `layer` has returned."""
        machine = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
        description = {"architecture": machine, "os": "linux", "config": config, 
                       "rootfs": {"type": "layers", "diff_ids": [self.contents[entry["digest"]] for entry in entries]}}
        manifest = {"schemaVersion": 2, "config": self.document(description, "config.v1+json"), "layers": entries}
        entry = self.document(manifest, "manifest.v1+json")
        self.entries.append({**entry, "annotations": {
            "io.containerd.image.name": name, "org.opencontainers.image.ref.name": name}})
        with open(os.path.join(self.directory, "index.json"), "w") as file:
            json.dump({"schemaVersion": 2, "manifests": self.entries}, file)


def make(directory, names=tuple(IMAGES)):
    """Writes images to a new directory in OCI's layout. Their layers are kept for later runs. Returns the layout, for more images."""
    fresh_system.check_machine()
    layout = Layout(directory)
    base = fresh_system.debian()
    for name in names:
        image = IMAGES[name]
        layers = fresh_system.with_packages(base, "image-" + name, image["packages"])
        layout.add(f"debian/{name}:12", layers, image["config"], image.get("files", {}))
    return layout
