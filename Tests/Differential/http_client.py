"""Runs a job through the HTTP API, with nothing but its manual and the standard library."""

import base64
import hashlib
import io
import json
import tarfile
from urllib.parse import urlencode

import reference
from cases import Outcome
from clients import Client, figures, fits_in_document, has_plain_lines
from cluster import HTTP_PORTS, Refusal
from option_table import Client as Table
from lib.cluster import Failure


def unpack(archive):
    if not archive:
        return {}
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {entry.name: tar.extractfile(entry).read() for entry in tar if entry.isfile()}


def format_of(source):
    return {"records": source.format} | ({"header": len(source.header)} if source.header or source.is_declared_plain else {})


class HTTP(Client):
    ports = HTTP_PORTS
    table_name = Table.HTTP
    #: The options that the request with the input has.
    RECORDS = ("csv", "nulTerminated", "recordStart", "recordLines", "header", "decompress")

    def request(self, method, path, body=b"", headers=None):
        if isinstance(body, dict):
            body, headers = json.dumps(body).encode(), {"Idempotency-Key": f"{type(self).__name__}-{self.name}-{path}"}
        answer, headers = self.site.request(method, "/v1/gathers" + (path and f"/{self.name}/{path}"), body, headers, self.ports)
        self.messages += headers.get_all("Coterie-Warning", [])
        return answer

    def submit(self, leaf):
        job = self.job
        options = self.fields("input", "workdir", "files", *self.RECORDS) | {self.use("name"): self.name, self.use("leaf"): leaf}
        self.used |= job.given.keys() & {"input", *self.RECORDS}
        if "cpus" in job.options:
            options["cpuMilli"] = round(job.options["cpus"] * 1000)
        if self.is_inline():
            options |= {self.use("files"): self.texts} if self.texts else {}
            options |= {"input": job.input.data.decode()} | format_of(job.input) if job.input else {}
            options |= {"input": job.sheet.decode()} if job.sharder == "rows" else {}
            self.messages += json.loads(self.request("POST", "", options))["warnings"]
            return
        self.messages += json.loads(self.request("POST", "", options | {self.use("open"): True}))["warnings"]
        if job.tree.is_shipped:
            self.used |= job.given.keys() & {"workdir"}
            self.request("PUT", "files", self.archive(reference.shipped_paths(job.tree, self.project, self.site.environment)))
        is_plain = job.sharder == "lines" and has_plain_lines(job) and not job.input.compression and job.input.encoding != "utf-16"
        # A client that cuts the shards itself answers for the cuts.
        is_plain = is_plain and not job.input.resembles
        if is_plain and self.sometimes(0.25):
            self.send_shards()
        else:
            self.send_input()

    def is_inline(self):
        return fits_in_document(self.job) and self.sometimes(0.3)

    def archive(self, paths, has_base_names=False):
        with tarfile.open(fileobj=(archive := io.BytesIO()), mode="w", format=tarfile.PAX_FORMAT) as tar:
            for path in paths:
                tar.add(self.project / path, path.rpartition("/")[2] if has_base_names else path)
        return archive.getvalue()

    def rows(self):
        if "fileColumns" not in self.job.options:
            return self.job.sheet
        return self.archive([str(self.input_file), *(path for row in self.job.value for path in self.job.paths_of(row))])

    def send_shards(self):
        """In two requests that may overlap."""
        frames = [len(shard).to_bytes(4, "big") + shard for shard, _, _ in reference.shards(self.job, self.project)]
        first, end = sorted(self.rng.randint(0, len(frames)) for _ in range(2))
        self.request("POST", "shards?first=0", b"".join(frames[:end]))
        self.request("POST", f"shards?first={first}&end=1", b"".join(frames[first:]))

    def send_input(self):
        source, rng, headers = self.job.input, self.rng, {}
        data = source.data if source else self.archive(self.job.value, self.job.has_absolute_paths) if self.job.sharder == "files" else b""
        path = "input?" + urlencode(format_of(source) if source else {}).replace("+", "%20")
        data = self.rows() if self.job.sharder == "rows" else data
        path += "folders=1" * self.job.has_folders
        if rng.random() < 0.4:
            headers["Content-Digest"] = f"sha-256=:{base64.b64encode(hashlib.sha256(data).digest()).decode()}:"
        if source and source.compression == "gzip" and self.job.decompress and self.sometimes(0.5):
            headers["Content-Encoding"] = "gzip"
        elif self.job.decompress:
            path += "&decompress=1"
        cut = rng.randint(0, len(data))
        # A list is sent with chunked transfer encoding.
        self.messages += json.loads(self.request("PUT", path, rng.choice([data, [data[:cut], data[cut:]]]), headers))["warnings"]
        if rng.random() < 0.2:
            self.request("PUT", path, data, headers)
        if source and not source.compression and (other := data.swapcase()) != data and rng.random() < 0.1:
            try:
                self.request("PUT", path, other)
            except Refusal:
                return
            raise Failure("a second upload with other bytes was accepted")

    def read(self):
        stream, outputs, files = io.BytesIO(self.request("GET", "results")), [], {}
        while True:
            head = json.loads(stream.read(int.from_bytes(stream.read(4), "big")) or "{}")
            if "end" in head:
                break
            if "shard" in head:
                _, output, archive = (stream.read(head[key]) for key in ("stderrBytes", "outputBytes", "filesBytes"))
                if head["state"] == "done":
                    outputs.append(output)
                    files |= unpack(archive)
            elif head or stream.tell() == len(stream.getbuffer()):
                return self.read()
        is_joined = "merge" in self.job.options or self.job.input and self.job.input.header
        if head["end"]["state"] not in ("succeeded", "partial"):
            self.messages += [f"{failure['error']}\n{failure.get('stderr')}" for failure in head["end"]["failures"]]
            return Outcome("failed", None if is_joined else b"".join(outputs), files)
        if self.job.returns_files and not self.sometimes(0.5):
            self.use("out")
            files = unpack(self.request("GET", "out"))
        elif "merge" in self.job.options:
            files |= unpack(self.request("GET", "shards/merge/files"))
        return Outcome("succeeded", self.request("GET", "output") if is_joined or self.rng.random() < 0.5 else b"".join(outputs), files)

    def retry(self):
        self.request("POST", "retry", {"leaf": self.job.leaf})

    def summary(self):
        self.use("summary")
        return figures(json.loads(self.request("GET", "wait")))


class InlineHTTP(HTTP):
    """Sends the whole job in one request."""

    @classmethod
    def can_express(cls, job):
        return super().can_express(job) and fits_in_document(job)

    def is_inline(self):
        return True
