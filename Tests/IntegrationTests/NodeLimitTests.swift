// The cores of a node, and jobs whose limits it cannot enforce. Limits on cgroup v2 are tested in virtual machines.
import Foundation
import TestSupport
import Testing

extension Integration {
    @Suite(.enabled(if: ServiceHosts.areAvailable, "needs root, network namespaces, nft and the system's python3"))
    struct NodeLimits {
        @Test func limitsThatNoNodeEnforcesOnlyReserve() async throws {
            try await ServiceHosts.with(user: 65_534) { site in
                try await site.startAgent(1)
                for flags in [["--cpus", "1"], ["--memory", "64Mi", "--parallel", "2"]] {
                    let reserved = try await site.hosts.run(
                        ["scatter", "--index", "3", "--leaf", "echo ran"] + flags,
                        extra: ["COTERIE_ADDRESS": site.hosts.socket("h1")], within: 60)
                    #expect(reserved.code == 0 && reserved.stdout == "ran\nran\nran\n", "\(reserved)")
                    #expect(reserved.stderr.ranges(of: "no node can enforce \(flags[0])").count == 1, "\(reserved)")
                }
            }
        }

        @Test func coresOverridesTheDetectedCount() async throws {
            try await ServiceHosts.with { site in
                try await site.startAgent(1, flags: "--cores 1000")
                let requests = "resources: {requests: {cpu: 999}}"
                try await site.apply(site.pod("large", site.container(["sleep", "999"], requests)))
                #expect(try await site.coterie(["exec", "large", "--", "echo", "placed"]) == ["placed"])
            }
        }

        @Test func coresFollowTheAffinity() async throws {
            try await withBench { bench in
                let manifest = try bench.file(
                    "pod.yaml",
                    """
                    {apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {restartPolicy: Never, containers: [
                      {name: a, image: localhost/host, command: [sh, -c, 'echo cores=$CORES'],
                       env: [{name: CORES, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}]}]}}
                    """)
                let script = #"exec taskset -c "$(taskset -cp $$ | sed 's/.*[ ,-]//')" "$0" run --pod "$1""#
                let outcome = try await bench.run(program: "/bin/sh", ["-c", script, Programs.coterie, manifest])
                #expect(outcome.stdout.contains("cores=1\n"), "\(outcome)")
            }
        }
    }
}
