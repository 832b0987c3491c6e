// Pulls from a registry that wants a password, fails, and falls silent.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(
        .enabled(
            if: Programs.canRunPods && Programs.python() != nil
                && ["skopeo", "busybox"].allSatisfy { Programs.find($0) != nil },
            "needs root, namespaces, python3, skopeo and busybox-static"))
    struct ImagePulls {
        /// Serves Docker manifests behind an index. All tags share one layer, and have a second one with their name. `private` wants a login.
        /// The second layer of `flaky` fails once, and that of `silent` stops halfway. Prints its port, and then each shared layer it sends.
        private static let registry = #"""
            import base64, gzip, hashlib, http.server, io, json, platform, shutil, tarfile, time
            blobs, tags, faults = {}, {}, {}
            def blob(data, kind):
                digest = "sha256:" + hashlib.sha256(data).hexdigest()
                blobs[digest] = (data, "application/vnd.docker." + kind)
                return {"digest": digest, "size": len(data), "mediaType": blobs[digest][1]}
            def layer(name, content):
                plain, info = io.BytesIO(), tarfile.TarInfo(name)
                info.size, info.mode = len(content), 0o755
                with tarfile.open(fileobj=plain, mode="w") as archive: archive.addfile(info, io.BytesIO(content))
                return blob(gzip.compress(plain.getvalue(), 1), "image.rootfs.diff.tar.gzip"), "sha256:" + hashlib.sha256(plain.getvalue()).hexdigest()
            def document(kind, **fields):
                return blob(json.dumps({"schemaVersion": 2, "mediaType": "application/vnd.docker." + kind, **fields}).encode(), kind)
            machine, base = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()], layer("busybox", open(shutil.which("busybox"), "rb").read())
            for tag in ("flaky", "silent", "private", "foreign"):
                own = layer("name", tag.encode() + b"\n")
                config = document("container.image.v1+json", os="linux", architecture="s390x" if tag == "foreign" else machine,
                                  config={"Cmd": ["/busybox", "cat", "/name"]}, rootfs={"type": "layers", "diff_ids": [base[1], own[1]]})
                manifest = document("distribution.manifest.v2+json", config=config, layers=[base[0], own[0]])
                entries = [{**base[0], "platform": {"os": "linux", "architecture": "s390x"}}, {**manifest, "platform": {"os": "linux", "architecture": machine}}]
                tags[tag] = (manifest if tag == "foreign" else document("distribution.manifest.list.v2+json", manifests=entries))["digest"]
                faults[own[0]["digest"]] = tag
            class Registry(http.server.BaseHTTPRequestHandler):
                def do_GET(self):
                    name = self.path.split("/")[-1]
                    data, kind = blobs.get(tags.get(name, name), (b"", "text/plain"))
                    is_known = self.headers["Authorization"] == "Basic " + base64.b64encode(b"me:right").decode()
                    status = 401 if not name or "/private/" in self.path and not is_known else 200
                    if faults.get(name) == "flaky": status, faults[name] = 503, None
                    if name == base[0]["digest"]: print("shared layer", flush=True)
                    if status != 200: data = b""
                    self.send_response(status)
                    for header in (("WWW-Authenticate", "Basic realm=test"), ("Content-Type", kind), ("Content-Length", len(data))): self.send_header(*header)
                    self.end_headers()
                    self.wfile.write(data[:20])
                    if faults.get(name) == "silent": time.sleep(999)
                    self.wfile.write(data[20:])
                def log_message(self, *_): pass
            server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Registry)
            print(server.server_port, flush=True)
            server.serve_forever()
            """#

        @Test func aPullRetriesGivesUpLogsInAndLoadsEachLayerOnce() async throws {
            try await withCluster(1) { cluster in
                let registry = try cluster.start(program: try #require(Programs.python()), ["-c", Self.registry])
                let port: Int = try await eventually("the registry listens", within: 60) {
                    Int(registry.output.trimmingCharacters(in: .newlines))
                }
                let host = "127.0.0.1:\(port)"
                try FileManager.default.createDirectory(
                    atPath: cluster.directory + "/home/.config/containers", withIntermediateDirectories: true)
                _ = try cluster.file(
                    "home/.config/containers/registries.conf", "[[registry]]\nlocation = \"\(host)\"\ninsecure = true\n"
                )

                let secret = #"{"auths": {"https://\#(host)/v1/": {"username": "me", "password": "right"}}}"#
                try await cluster.ok(["image", "pull", "\(host)/app:flaky"])
                let loads = registry.output
                let stalled = try await cluster.run(
                    ["image", "pull", "\(host)/app:silent"],
                    extra: ["COTERIE_PULL_TIMEOUT": "2s", "COTERIE_ADDRESS": cluster.nodes[0].socket])
                #expect(stalled.code == 1 && stalled.stderr.contains("the registry sent nothing for 2s"), "\(stalled)")
                let foreign = try await cluster.coterie(["image", "pull", "\(host)/app:foreign"])
                #expect(foreign.code != 0 && foreign.stderr.contains("the image is for linux/s390x"), "\(foreign)")

                let spec =
                    "{restartPolicy: Never, imagePullSecrets: [{name: login}], containers: [{name: a, image: '\(host)/private:private'}]}"
                try await cluster.ok(
                    ["apply", "-f", "-"], input: "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: \(spec)}")
                try await eventually("the pod says what is missing", within: 60) {
                    try await cluster.ok(["describe", "pod", "p"]).stdout.contains("there is no Secret login")
                }
                try await cluster.ok(
                    ["apply", "-f", "-"],
                    input:
                        "{apiVersion: v1, kind: Secret, metadata: {name: login}, type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: '\(secret)'}}"
                )
                try await eventually("the pod has run", within: 60) {
                    try await cluster.coterie(["logs", "p"]).lines == ["private"]
                }
                #expect(loads.contains("shared layer") && registry.output == loads)

                // An import for another processor leaves the name as it is.
                let copied = try await cluster.run(
                    program: try #require(Programs.find("skopeo")),
                    ["copy", "--insecure-policy", "docker://\(host)/app:foreign", "dir:foreign"])
                try #require(copied.code == 0, "\(copied)")
                let before = try await cluster.json(["image", "list"])
                let imported = try await cluster.coterie(["image", "import", "foreign", "\(host)/app:flaky"])
                #expect(imported.code == 2 && imported.stderr.contains("linux/s390x"), "\(imported)")
                #expect(try await cluster.json(["image", "list"]) == before)
            }
        }
    }
}
