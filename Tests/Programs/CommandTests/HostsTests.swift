import Model
import Testing

@testable import CommandKit
@testable import NodeCommands
@testable import SSHHosts

@Suite struct HostsTests {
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
