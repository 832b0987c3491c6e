// swift-tools-version: 6.2
// One list of targets for each folder of Sources, in the order in which they build on each other: a target names only
// targets of its own folder and of the lists above. docs/internals/architecture.md says what each target is for, and
// Tests/ArchitectureTests holds that page, this file and the imports against each other.
import PackageDescription

/// Values, bytes, encryption, connections: what everything else is made of.
let ground = inFolder(
    "Sources/Ground",
    [
        .systemLibrary(name: "CUV", pkgConfig: "libuv", providers: [.apt(["libuv1-dev"])]),
        .systemLibrary(name: "COpenSSL", pkgConfig: "openssl", providers: [.apt(["libssl-dev"])]),
        .systemLibrary(name: "CYAML", pkgConfig: "yaml-0.1", providers: [.apt(["libyaml-dev"])]),
        .systemLibrary(name: "CResolver"),
        .systemLibrary(
            name: "CCompression", pkgConfig: "libzstd",
            providers: [.apt(["libzstd-dev", "zlib1g-dev", "liblzma-dev", "libbz2-dev"])]),
        .target(name: "CPlatform"),
        .target(name: "CPure", linkerSettings: [.linkedLibrary("resolv")]),
        .target(name: "Model", dependencies: ["CPure"]),
        .target(name: "Wire", dependencies: ["CPlatform", "CPure", "Model"]),
        .target(name: "Security", dependencies: ["COpenSSL", "Model", "Wire"]),
        .target(name: "ShellLines", dependencies: ["Model"]),
        .target(name: "EventLoop", dependencies: ["CPlatform", "CUV", "Model"]),
        .target(name: "Transport", dependencies: ["Model", "Wire", "Security", "EventLoop"]),
        .target(name: "Content", dependencies: ["Model", "Security", "EventLoop", "Transport"]),
    ])

/// What a cluster does for its users, as state machines without input and output.
let services = inFolder(
    "Sources/Services",
    [
        .target(name: "Credentials", dependencies: ["Model", "Wire"]),
        .target(name: "Leases", dependencies: ["Model", "Wire"]),
        .target(name: "Queues", dependencies: ["Model", "Wire"]),
        .target(name: "Scheduling", dependencies: ["Model", "Wire"]),
        .target(name: "ScatterJobs", dependencies: ["Model", "Wire", "Scheduling"]),
    ])

/// How nodes find each other and agree, and how programs talk to them.
let cluster = inFolder(
    "Sources/Cluster",
    [
        .target(name: "Membership", dependencies: ["Model", "Wire"]),
        .target(name: "Consensus", dependencies: ["Model", "Wire"]),
        .target(name: "Journal", dependencies: ["Model", "Wire", "Consensus"]),
        .target(
            name: "Protocol",
            dependencies: ["Model", "Wire", "Credentials", "Leases", "Queues", "Scheduling", "ScatterJobs"]),
        .target(
            name: "NodeCore",
            dependencies: [
                "Model", "Wire", "Credentials", "Leases", "Queues", "Scheduling", "Membership", "Consensus", "Protocol",
                "ScatterJobs",
            ]),
        .target(
            name: "NodeDocuments",
            dependencies: [
                "Model", "Wire", "Credentials", "Leases", "Queues", "Scheduling", "Membership", "Consensus", "Protocol",
                "ScatterJobs", "NodeCore",
            ]),
        .target(
            name: "Client",
            dependencies: [
                "CCompression", "Model", "Wire", "Security", "EventLoop", "Transport", "Leases", "Queues", "Protocol",
            ]),
        .target(
            name: "Replicas",
            dependencies: ["Model", "Wire", "Security", "EventLoop", "Transport", "Protocol", "Client"]),
    ])

/// Containers on one machine: from the manifest to the first process of a pod.
let pods = inFolder(
    "Sources/Pods",
    [
        .target(name: "Manifests", dependencies: ["CYAML", "Model", "Wire"]),
        .target(name: "Images", dependencies: ["Model", "Wire", "Security", "EventLoop", "Transport", "Content"]),
        .target(name: "PodCore", dependencies: ["Model", "Wire", "Scheduling"]),
        .target(
            name: "Pods", dependencies: ["CPlatform", "Model", "Wire", "EventLoop", "Images", "Scheduling", "PodCore"]),
        .target(name: "CSubordinateUsers"),
        .executableTarget(
            name: "coterie-init", dependencies: ["CSubordinateUsers"], linkerSettings: [.linkedLibrary("seccomp")]),
        .executableTarget(
            name: "coterie-unpack", dependencies: ["CSubordinateUsers"], linkerSettings: [.linkedLibrary("archive")]),
    ])

/// The programs that Coterie supplies as containers, apart from the root and the leaf of a scatter job.
let patterns = inFolder(
    "Sources/Patterns",
    [
        .target(
            name: "PatternKit",
            dependencies: [
                "CPlatform", "Model", "Wire", "Security", "ShellLines", "EventLoop", "Transport", "Leases", "Queues",
                "Protocol", "Client",
            ]),
        .target(
            name: "CentralLogs",
            dependencies: [
                "Model", "Wire", "Security", "EventLoop", "Transport", "Content", "Protocol", "Replicas", "Manifests",
            ]),
        .target(
            name: "Sidecar",
            dependencies: [
                "Model", "Wire", "EventLoop", "Transport", "Protocol", "Client", "PatternKit", "CentralLogs",
            ]),
        .target(
            name: "Ambassador",
            dependencies: [
                "CPlatform", "CResolver", "Model", "Wire", "Security", "EventLoop", "Transport", "Queues", "Protocol",
                "Client", "PatternKit",
            ]),
        .target(name: "Adapter", dependencies: ["Model", "Wire", "EventLoop", "Protocol", "PatternKit"]),
        .target(
            name: "LeaderElection",
            dependencies: ["Model", "Wire", "EventLoop", "Transport", "Leases", "Client", "PatternKit"]),
        .target(name: "WorkQueue", dependencies: ["Model", "EventLoop", "Queues", "Protocol", "Client", "PatternKit"]),
        .target(
            name: "StandingServices",
            dependencies: ["Model", "Wire", "EventLoop", "Transport", "Protocol", "Client", "PatternKit"]),
    ])

/// Scatter jobs, in the order in which their data passes: files, shards, the client, the nodes' stores, root and leaf.
let jobs = inFolder(
    "Sources/Jobs",
    [
        .target(
            name: "JobFiles",
            dependencies: [
                "CCompression", "CPlatform", "Model", "Wire", "Security", "EventLoop", "Transport", "ScatterCore",
                "ScatterJobs",
            ]),
        .target(name: "ScatterCore", dependencies: ["CPure", "Model", "Wire", "ShellLines", "ScatterJobs"]),
        .target(
            name: "ScatterClient",
            dependencies: [
                "Model", "Wire", "Security", "EventLoop", "Scheduling", "ScatterJobs", "Protocol", "Client",
                "Transport", "Replicas", "ScatterCore", "JobFiles",
            ]),
        .target(
            name: "JobStores",
            dependencies: [
                "Model", "Wire", "Security", "EventLoop", "Transport", "Content", "Scheduling", "ScatterJobs",
                "Protocol", "NodeCore", "Client", "Replicas", "Pods", "ScatterClient", "ScatterCore", "JobFiles",
            ]),
        .target(name: "CObserver"),
        .target(
            name: "ScatterGather",
            dependencies: [
                "CObserver", "Model", "Wire", "Security", "EventLoop", "Transport", "Scheduling", "ScatterJobs",
                "Protocol",
                "Client", "PatternKit", "ScatterClient", "ScatterCore", "JobFiles",
            ]),
    ])

/// What users ask of a cluster, as typed operations for the command line and other programs.
let operations = inFolder(
    "Sources/Operations",
    [
        .target(
            name: "API",
            dependencies: [
                "Model", "Wire", "EventLoop", "Scheduling", "Client", "Manifests", "ScatterJobs", "Protocol",
                "ScatterClient", "ScatterCore", "JobFiles", "Security", "Transport", "Leases", "Queues",
            ]),
        .target(
            name: "CoterieClient",
            dependencies: [
                "Model", "Wire", "Security", "EventLoop", "Transport", "Leases", "Queues", "Protocol", "Client", "API",
                "Manifests", "Scheduling", "ScatterJobs", "ScatterCore", "ScatterClient", "JobFiles",
            ]),
    ])

/// The agent and the command line, and the console.
let programs = inFolder(
    "Sources/Programs",
    [
        .target(
            name: "NodeFiles",
            dependencies: [
                "CPlatform", "Model", "Wire", "Security", "EventLoop", "Transport", "Credentials",
                "Consensus", "Journal", "Protocol", "NodeCore", "Client", "Pods", "CentralLogs",
            ]),
        .target(
            name: "NodePods",
            dependencies: [
                "Model", "Wire", "Security", "EventLoop", "Transport", "Content", "Queues", "Scheduling", "ScatterJobs",
                "Protocol", "NodeCore", "Client", "Replicas", "Images", "Pods", "PatternKit", "NodeFiles", "PodCore",
            ]),
        .target(
            name: "Node",
            dependencies: [
                "CPlatform", "Model", "Wire", "Security", "EventLoop", "Transport", "Credentials", "Queues",
                "Scheduling", "ScatterJobs", "Membership", "Consensus", "Journal", "Protocol", "NodeCore", "Client",
                "Replicas", "Images", "Pods", "CentralLogs", "Sidecar", "ScatterClient", "ScatterCore", "JobStores",
                "API", "NodeFiles", "NodePods", "PodCore", "NodeDocuments", "PatternKit",
            ]),
        .target(
            name: "CommandKit",
            dependencies: [
                "CPlatform", "Model", "Wire", "Security", "EventLoop", "Transport", "Protocol", "NodeCore",
                "Client", "Manifests", "Pods", "PatternKit", "API", "NodeFiles",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ]),
        .target(
            name: "QueueCommands",
            dependencies: [
                "Model", "Wire", "EventLoop", "Transport", "Queues", "Protocol", "Client", "Manifests", "API",
                "CommandKit", .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ]),
        .target(
            name: "JobCommands",
            dependencies: [
                "CPlatform", "Model", "Wire", "EventLoop", "Transport", "Scheduling", "ScatterJobs", "Protocol",
                "Client", "Manifests", "PatternKit", "ScatterClient", "ScatterCore", "JobFiles", "ScatterGather",
                "StandingServices", "API", "CommandKit",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ]),
        .target(
            name: "ClusterCommands",
            dependencies: [
                "Model", "Wire", "Security", "EventLoop", "Transport", "Credentials", "Scheduling", "Protocol",
                "Client", "Manifests", "API", "NodeFiles", "CommandKit",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ]),
        .target(
            name: "PodCommands",
            dependencies: [
                "Model", "Wire", "Security", "EventLoop", "Transport", "Content", "Credentials", "Scheduling",
                "Protocol", "Client", "Manifests", "Images", "Pods", "PatternKit", "CentralLogs", "JobFiles", "API",
                "NodeFiles", "CommandKit", "ClusterCommands",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ]),
        .target(
            name: "NodeCommands",
            dependencies: [
                "CPlatform", "Model", "Wire", "Security", "EventLoop", "Transport", "Queues", "Consensus",
                "Journal", "Protocol", "NodeCore", "Client", "Manifests", "Images", "Pods", "API", "NodeFiles", "Node",
                "CommandKit", "ClusterCommands", "PodCommands", "PatternKit",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ]),
        .target(
            name: "ContainerCommands",
            dependencies: [
                "Model", "Wire", "EventLoop", "Queues", "Client", "Manifests", "PatternKit", "Sidecar", "Ambassador",
                "Adapter", "LeaderElection", "WorkQueue", "Protocol", "API", "CommandKit", "QueueCommands", "Transport",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ]),
        .systemLibrary(name: "CExtendedAttributes"),
        .target(
            name: "SSHHosts",
            dependencies: [
                "Model", "Wire", "Security", "EventLoop", "Transport", "Credentials", "Client", "Images",
                "Pods", "NodeFiles", "CommandKit", "ClusterCommands", "NodeCommands", "NodeCore",
                "CCompression", "CExtendedAttributes",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ]),
        .target(
            name: "CommandTree",
            dependencies: [
                "Model", "Wire", "Security", "EventLoop", "Transport", "NodeCore", "Client", "Manifests", "Pods", "API",
                "NodeFiles", "CommandKit", "QueueCommands", "JobCommands", "ClusterCommands", "PodCommands",
                "NodeCommands", "ContainerCommands", "SSHHosts",
                .product(name: "ArgumentParser", package: "swift-argument-parser"),
            ]),
        .executableTarget(name: "coterie", dependencies: ["CommandTree"]),
        .target(name: "CConsolePage", exclude: ["Page"]),
        .systemLibrary(name: "CMicroHTTPD", providers: [.apt(["libmicrohttpd-dev"])]),
        .executableTarget(
            name: "coterie-console",
            dependencies: [
                "CCompression", "CConsolePage", "CMicroHTTPD", "Model", "Wire", "Security", "EventLoop", "Transport",
                "Leases",
                "Queues",
                "ScatterJobs", "Protocol", "Client", "Manifests", "ScatterCore", "ScatterClient", "API",
            ]),
    ])

/// Whole clusters on virtual time, network and disk, and the check of what their clients saw.
let proof = inFolder(
    "Sources/Proof",
    [
        .target(name: "Linearizability"),
        .target(
            name: "Simulator",
            dependencies: [
                "Model", "Wire", "Leases", "Queues", "Scheduling", "Membership", "Consensus", "Journal", "Protocol",
                "NodeCore", "NodeDocuments", "Linearizability", "ScatterJobs", "ScatterCore", "PodCore",
            ]),
        .executableTarget(name: "coterie-simulate", dependencies: ["Model", "Simulator"]),
        .executableTarget(
            name: "coterie-fuzz",
            dependencies: [
                "Model", "Wire", "Security", "Queues", "ScatterCore", "Membership", "Consensus", "Protocol",
                "Manifests", "Adapter", "Ambassador", "CentralLogs", "ScatterJobs",
            ]),
    ])

/// Tests of one target each.
let tests = [
    inFolder(
        "Tests/Ground",
        [
            .testTarget(name: "ModelTests", dependencies: ["Model"]),
            .testTarget(name: "WireTests", dependencies: ["Model", "Wire"]),
            .testTarget(name: "SecurityTests", dependencies: ["Model", "Wire", "Security"]),
            .testTarget(name: "EventLoopTests", dependencies: ["CPlatform", "Model", "EventLoop"]),
            .testTarget(name: "TransportTests", dependencies: ["Model", "EventLoop", "Transport"]),
        ]),
    inFolder(
        "Tests/Services",
        [
            .testTarget(name: "CredentialsTests", dependencies: ["Model", "Wire", "Credentials"]),
            .testTarget(name: "LeasesTests", dependencies: ["Model", "Wire", "Leases"]),
            .testTarget(name: "QueuesTests", dependencies: ["Model", "Wire", "Queues"]),
            .testTarget(name: "SchedulingTests", dependencies: ["Model", "Wire", "Scheduling"]),
            .testTarget(name: "ScatterJobsTests", dependencies: ["Model", "Wire", "Scheduling", "ScatterJobs"]),
        ]),
    inFolder(
        "Tests/Cluster",
        [
            .testTarget(name: "MembershipTests", dependencies: ["Model", "Wire", "Membership"]),
            .testTarget(name: "ConsensusTests", dependencies: ["Model", "Wire", "Consensus", "Journal", "Simulator"]),
            .testTarget(name: "JournalTests", dependencies: ["Model", "Wire", "Consensus", "Journal", "Simulator"]),
            .testTarget(
                name: "NodeCoreTests",
                dependencies: [
                    "Model", "Wire", "Credentials", "Leases", "Queues", "Scheduling", "Membership", "Consensus",
                    "Protocol",
                    "NodeCore", "NodeDocuments", "ScatterJobs", "Simulator", "coterie-simulate",
                ]),
            .testTarget(
                name: "ClientTests",
                dependencies: [
                    "Model", "Wire", "Security", "EventLoop", "Transport", "Leases", "Queues", "Protocol", "Client",
                ]),
            .testTarget(name: "ReplicasTests", dependencies: ["Model", "EventLoop", "Replicas"]),
        ]),
    inFolder(
        "Tests/Pods",
        [
            .testTarget(name: "ManifestsTests", dependencies: ["Model", "Wire", "Manifests"]),
            .testTarget(
                name: "ImagesTests", dependencies: ["Model", "Wire", "Security", "EventLoop", "Transport", "Images"]),
            .testTarget(
                name: "PodsTests",
                dependencies: ["Model", "Wire", "EventLoop", "Images", "Pods", "PodCore", "Scheduling"]),
        ]),
    inFolder(
        "Tests/Patterns",
        [
            .testTarget(
                name: "PatternTests",
                dependencies: [
                    "Model", "Wire", "Security", "EventLoop", "Transport", "Leases", "Queues", "Scheduling", "Client",
                    "ScatterCore", "PatternKit", "Sidecar", "Ambassador", "Adapter", "LeaderElection", "WorkQueue",
                    "ScatterGather", "ScatterClient", "ScatterJobs", "StandingServices", "Protocol", "JobCommands",
                ]),
            .testTarget(
                name: "CentralLogsTests", dependencies: ["Model", "Wire", "Security", "EventLoop", "CentralLogs"]),
        ]),
    inFolder(
        "Tests/Jobs",
        [
            .testTarget(name: "JobFilesTests", dependencies: ["Model", "Wire", "ScatterCore", "JobFiles"]),
            .testTarget(
                name: "ScatterCoreTests", dependencies: ["Model", "Wire", "ShellLines", "ScatterCore", "ScatterJobs"]),
        ]),
    inFolder(
        "Tests/Programs",
        [
            .testTarget(
                name: "NodeTests",
                dependencies: [
                    "Model", "Wire", "Security", "EventLoop", "Transport", "Credentials", "Queues", "Scheduling",
                    "ScatterJobs", "Consensus", "Journal", "Protocol", "NodeCore", "Pods", "JobStores", "NodeFiles",
                    "NodePods", "Node",
                ]),
            .testTarget(
                name: "CommandTests",
                dependencies: [
                    "Model", "Wire", "ScatterJobs", "ScatterCore", "CommandKit", "JobCommands", "PodCommands",
                    "NodeCommands", "ContainerCommands", "SSHHosts", "CommandTree",
                ]),
        ]),
    inFolder(
        "Tests/Proof",
        [
            .testTarget(name: "LinearizabilityTests", dependencies: ["Linearizability"])
        ]),
]

/// Tests of the whole.
let wholeTests: [Target] = [
    .target(
        name: "TestSupport",
        dependencies: ["CPlatform", "Model", "Wire", "EventLoop", "Leases", "Queues", "Client", "Linearizability"],
        path: "Tests/TestSupport"),
    .target(name: "CTestDefaults", path: "Tests/CTestDefaults"),
    // The scripts' flags below replace this setting.
    .target(
        name: "TestSettings", dependencies: ["CTestDefaults"], path: "Tests/TestSettings",
        swiftSettings: [.define("PLAIN_SWIFT_TEST")]),
    .executableTarget(name: "differential-driver", dependencies: ["CoterieClient"], path: "Tests/Differential/Driver"),
    .testTarget(name: "ArchitectureTests"),
    .testTarget(
        name: "IntegrationTests",
        dependencies: [
            "Wire", "Security", "CoterieClient", "Linearizability", "TestSupport", "Model", "EventLoop", "Client",
            "Manifests", "API",
        ]),
]

/// A program as a user of the client library would write it. docs/guides/swift-client.md shows it.
let example = Target.executableTarget(
    name: "invoices", dependencies: ["CoterieClient"], path: "Examples/invoices")

/// The folder of a target has the target's name.
func inFolder(_ folder: String, _ targets: [Target]) -> [Target] {
    for target in targets { target.path = "\(folder)/\(target.name)" }
    return targets
}

let sources = ground + services + cluster + pods + patterns + jobs + operations + programs + proof

/// scripts/lib/swift-build asks for the flags below. Plain `swift build`, editors and packages that depend on this one get
/// SwiftPM's defaults.
let hasScriptFlags: Bool = Context.environment["COTERIE_SCRIPT_FLAGS"] == "1"
/// Targets whose code runs once for a command, a manifest or a pod. Profiles of the benchmarks hardly show them, and without
/// optimisation they compile in a fifth of the time. Overflow, bounds and exclusivity are checked either way.
let unoptimised: Set = [
    "Manifests", "Images", "Pods", "LeaderElection", "JobStores", "API", "CoterieClient", "NodeFiles", "NodePods",
    "CommandKit", "JobCommands", "ClusterCommands", "PodCommands", "NodeCommands", "ContainerCommands", "SSHHosts",
    "CommandTree", "coterie-console", "coterie-fuzz",
]
/// Simulations in tests spend their time in these targets. Optimised, they run six times as fast; `precondition` still holds.
let simulated: Set = [
    "Model", "Wire", "Credentials", "Leases", "Queues", "Scheduling", "Membership", "Consensus", "Journal", "Protocol",
    "NodeCore", "ScatterCore", "Linearizability", "Simulator", "ConsensusTests", "ScatterJobs", "PodCore",
    "NodeDocuments",
]
let testCode: [Target] = tests.flatMap { $0 } + wholeTests + [example]
for target in testCode where target.type == .test { target.dependencies.append("TestSettings") }
for target in sources + testCode where hasScriptFlags && target.type != .system {
    let isTestCode = testCode.contains { $0 === target }
    let isSimulated = simulated.contains(target.name)
    // Tests link the product's release modules, so that what ships is what was tested, and is compiled once.
    var release = isTestCode ? [] : ["-enable-testing"]
    if unoptimised.contains(target.name) || isTestCode && !isSimulated {
        release.append("-Onone")
    } else if !isTestCode {
        // Targets exist for people, so the optimiser works across them: all of them call the codec in Wire.
        release.append("-cross-module-optimization")
    }
    target.swiftSettings = [
        .unsafeFlags(release, .when(configuration: .release)),
        .unsafeFlags(isSimulated ? ["-O"] : [], .when(configuration: .debug)),
    ]
    // `--static-swift-stdlib` would also apply to the tests, and the toolchain has no static Testing library.
    if ["coterie", "coterie-console"].contains(target.name) {
        let runtime = ["-static-stdlib", "-l_FoundationCollections", "-l_FoundationCShims", "-lswiftSynchronization"]
        // `-static-stdlib` exports all symbols. Nothing looks them up, but the runtime reads through them at each start.
        let symbols = ["-Xlinker", "--no-export-dynamic"]
        target.linkerSettings = [.unsafeFlags(runtime + symbols, .when(configuration: .release))]
    }
}

let package = Package(
    name: "coterie",
    products: [
        .library(name: "CoterieClient", targets: ["CoterieClient"]),
        .executable(name: "coterie", targets: ["coterie"]),
        .executable(name: "coterie-console", targets: ["coterie-console"]),
        .executable(name: "coterie-init", targets: ["coterie-init"]),
        .executable(name: "coterie-unpack", targets: ["coterie-unpack"]),
    ],
    dependencies: [
        .package(url: "https://github.com/apple/swift-argument-parser.git", from: "1.8.2")
    ],
    targets: sources + [example] + wholeTests + tests.flatMap { $0 },
    swiftLanguageModes: [.v6]
)

/// Removes the targets that those with these names do not need. `swift build` takes one product or all, and builds every test target.
@MainActor func keepOnly(_ names: Set<String>) {
    var needed: Set<String> = names
    for _ in package.targets {
        for target in package.targets where needed.contains(target.name) {
            for case .byNameItem(let name, _) in target.dependencies { needed.insert(name) }
        }
    }
    package.products.removeAll { !needed.contains($0.name) }
    package.targets.removeAll { !needed.contains($0.name) }
}

// scripts/build-release and scripts/test set this to a list of targets.
if let names = Context.environment["COTERIE_ONLY_TARGETS"] {
    keepOnly(Set(names.split(separator: ",").map(String.init)))
}
