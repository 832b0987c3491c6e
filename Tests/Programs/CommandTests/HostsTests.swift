import Model
import Testing

@testable import CommandKit
@testable import NodeCommands
@testable import SSHHosts

@Suite struct HostsTests {
    private func host(
        _ name: String, _ finding: HostsPlan.Host.Finding, worker: Bool = false, recorded: String? = nil
    ) throws -> HostsPlan.Host {
        HostsPlan.Host(host: try SSHHost(name), finding: finding, isWorker: worker, recordedMark: recorded)
    }

    private func plan(_ hosts: HostsPlan.Host...) -> HostsPlan? { try? HostsPlan(hosts, cluster: "c") }

    @Test func aClusterIsFoundedOnlyIfEveryHostSaysThatItHasNone() throws {
        #expect(plan(try host("a", .empty, worker: true), try host("b", .empty)) == .found(on: try SSHHost("b")))
        #expect(plan(try host("a", .empty), try host("b", .unknown)) == nil)
        #expect(plan(try host("a", .empty), try host("b", .unknown, recorded: "x")) == nil)
        #expect(plan(try host("a", .empty, worker: true)) == nil)
        #expect(
            plan(try host("a", .empty), try host("b", .unknown), try host("c", .node(mark: "x"))) == .resume(mark: "x"))
    }

    @Test func twoClustersAreNeverMixed() throws {
        #expect(plan(try host("a", .node(mark: "x")), try host("b", .node(mark: "y"))) == nil)
        #expect(plan(try host("a", .node(mark: "x")), try host("b", .unknown, recorded: "y")) == nil)
        #expect(plan(try host("a", .node(mark: "x"), recorded: "y")) == .resume(mark: "x"))
    }

    @Test func aHostNameIsNoOptionAndNoShellText() {
        for name in ["lab1", "me@lab-1.example.org", "me@realm@lab", "fd00::1", "10.0.0.1"] {
            #expect((try? SSHHost(name))?.destination == name)
        }
        for name in ["", "-v", "me@-v", "a b", "a;b", "$(x)", "`x`", "a\nb", "a%h", "a/b", "@a", "a@", "'"] {
            #expect((try? SSHHost(name)) == nil, "\(name)")
        }
    }

    @Test func logindSettingsAreReadInOrder() {
        func kills(_ lines: Substring...) -> Bool { HostConditions.killsProcesses(of: "ada", settings: lines) }
        #expect(kills("KillUserProcesses = yes") && kills("KillOnlyUsers=bob ada"))
        #expect(!kills("#KillUserProcesses=yes") && !kills("KillUserProcesses=yes", "KillUserProcesses=no"))
        #expect(!kills("KillUserProcesses=yes", "KillExcludeUsers=ada"))
    }

    @Test func aBatchWorkerTakesWhatSlurmHasGiven() {
        func flags(_ variables: [String: String]) -> String {
            BatchWorker.allotment { variables[$0] }.joined(separator: " ")
        }
        #expect(flags([:]) == "")
        #expect(flags(["SLURM_CPUS_ON_NODE": "3"]) == "--cores 3 --gpu none")
        #expect(
            flags(["SLURM_CPUS_ON_NODE": "8", "SLURM_CPUS_PER_TASK": "2", "SLURM_JOB_GPUS": "1,3"])
                == "--cores 2 --gpu 1 --gpu 3")
    }
}
