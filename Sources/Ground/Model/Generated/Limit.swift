// Generated from codegen/limits.py by `python3 -m codegen`. Do not edit.
// swift-format-ignore-file

/// A limit of size, nesting or count that a user can reach. docs/reference/limits.md lists them.
public enum Limit: Hashable, Sendable {
    case nameBytes
    case textBytes
    case variables
    case requestBytes
    case queryBytes
    case options
    case shards
    case leaves
    case jobVariableBytes
    case jobBytes
    case sources
    case headerBytes
    case windowBytes
    case streamShardBytes
    case resultBytes
    case checkpointBytes
    case loginVariables
    case loginBytes
    case shippedFiles
    case folderDepth
    case archiveDepth
    case sharedPathBytes
    case bracePatterns
    case sheetBytes
    case rowBytes
    case columns
    case manifestBytes
    case manifestDepth
    case manifestValues
    case manifestItems
    case manifestAliases
    case manifestTextBytes
    case configBytes
    case files
    case secretVariableBytes
    case replicas
    case scheduleBytes
    case workQueues
    case podBytes
    case expansionBytes
    case containers
    case volumes
    case mounts
    case ports
    case arguments
    case execArguments
    case labels
    case listEntries
    case capabilities
    case groups
    case listeners
    case keyBytes
    case pathBytes
    case queueJobBytes
    case queueResultBytes
    case putJobs
    case batchJobs
    case watchedQueues
    case lockNameBytes
    case lockInfo
    case lockInfoBytes
    case jsonBytes
    case jsonDepth
    case listItems
    case appendBytes
    case serviceRequestBytes
    case serviceShardBytes
    case serviceAnswerBytes
    case serviceShards
    case runningJobs
    case keptJobs
    case pods
    case allPodsBytes
    case nodePods
    case workloads
    case objects
    case allConfigBytes
    case queues
    case locks
    case credentials
    case permissions
    case tags
    case tagBytes

    /// The largest value that is accepted.
    @inlinable public var maximum: Int {
        switch self {
        case .nameBytes: 200
        case .textBytes: 131_072
        case .variables: 1_024
        case .requestBytes: 4_194_304
        case .queryBytes: 4_096
        case .options: 2_000
        case .shards: 1_000_000
        case .leaves: 1_000
        case .jobVariableBytes: 97_280
        case .jobBytes: 524_288
        case .sources: 64
        case .headerBytes: 1_048_576
        case .windowBytes: 134_217_728
        case .streamShardBytes: 67_108_864
        case .resultBytes: 34_359_738_368
        case .checkpointBytes: 34_359_738_368
        case .loginVariables: 2_048
        case .loginBytes: 524_288
        case .shippedFiles: 1_000_000
        case .folderDepth: 200
        case .archiveDepth: 256
        case .sharedPathBytes: 1_024
        case .bracePatterns: 1_024
        case .sheetBytes: 67_108_864
        case .rowBytes: 102_400
        case .columns: 1_000
        case .manifestBytes: 4_194_304
        case .manifestDepth: 50
        case .manifestValues: 100_000
        case .manifestItems: 2_000
        case .manifestAliases: 1_000
        case .manifestTextBytes: 8_388_608
        case .configBytes: 1_048_576
        case .files: 1_024
        case .secretVariableBytes: 98_263
        case .replicas: 1_000
        case .scheduleBytes: 256
        case .workQueues: 32
        case .podBytes: 1_048_576
        case .expansionBytes: 2_097_152
        case .containers: 64
        case .volumes: 64
        case .mounts: 256
        case .ports: 64
        case .arguments: 1_024
        case .execArguments: 4_096
        case .labels: 256
        case .listEntries: 256
        case .capabilities: 64
        case .groups: 31
        case .listeners: 16
        case .keyBytes: 1_024
        case .pathBytes: 4_096
        case .queueJobBytes: 4_190_208
        case .queueResultBytes: 1_048_576
        case .putJobs: 16_384
        case .batchJobs: 1_024
        case .watchedQueues: 4_096
        case .lockNameBytes: 512
        case .lockInfo: 16
        case .lockInfoBytes: 1_024
        case .jsonBytes: 8_388_608
        case .jsonDepth: 128
        case .listItems: 64
        case .appendBytes: 67_108_864
        case .serviceRequestBytes: 1_048_576
        case .serviceShardBytes: 8_388_608
        case .serviceAnswerBytes: 67_108_864
        case .serviceShards: 10_000
        case .runningJobs: 1_000
        case .keptJobs: 20_000
        case .pods: 10_000
        case .allPodsBytes: 67_108_864
        case .nodePods: 250
        case .workloads: 1_000
        case .objects: 10_000
        case .allConfigBytes: 67_108_864
        case .queues: 100_000
        case .locks: 65_536
        case .credentials: 10_000
        case .permissions: 64
        case .tags: 32
        case .tagBytes: 256
        }
    }

    /// The maximum with its unit.
    public var figure: String {
        switch self {
        case .nameBytes: "200 bytes"
        case .textBytes: "128 KiB"
        case .variables: "1,024"
        case .requestBytes: "4 MiB"
        case .queryBytes: "4 KiB"
        case .options: "2,000"
        case .shards: "1,000,000"
        case .leaves: "1,000"
        case .jobVariableBytes: "95 KiB"
        case .jobBytes: "512 KiB"
        case .sources: "64"
        case .headerBytes: "1 MiB"
        case .windowBytes: "128 MiB"
        case .streamShardBytes: "64 MiB"
        case .resultBytes: "32 GiB"
        case .checkpointBytes: "32 GiB"
        case .loginVariables: "2,048"
        case .loginBytes: "512 KiB"
        case .shippedFiles: "1,000,000"
        case .folderDepth: "200"
        case .archiveDepth: "256"
        case .sharedPathBytes: "1 KiB"
        case .bracePatterns: "1,024"
        case .sheetBytes: "64 MiB"
        case .rowBytes: "100 KiB"
        case .columns: "1,000"
        case .manifestBytes: "4 MiB"
        case .manifestDepth: "50"
        case .manifestValues: "100,000"
        case .manifestItems: "2,000"
        case .manifestAliases: "1,000"
        case .manifestTextBytes: "8 MiB"
        case .configBytes: "1 MiB"
        case .files: "1,024"
        case .secretVariableBytes: "98,263 bytes"
        case .replicas: "1,000"
        case .scheduleBytes: "256 bytes"
        case .workQueues: "32"
        case .podBytes: "1 MiB"
        case .expansionBytes: "2 MiB"
        case .containers: "64"
        case .volumes: "64"
        case .mounts: "256"
        case .ports: "64"
        case .arguments: "1,024"
        case .execArguments: "4,096"
        case .labels: "256"
        case .listEntries: "256"
        case .capabilities: "64"
        case .groups: "31"
        case .listeners: "16"
        case .keyBytes: "1 KiB"
        case .pathBytes: "4 KiB"
        case .queueJobBytes: "4,092 KiB"
        case .queueResultBytes: "1 MiB"
        case .putJobs: "16,384"
        case .batchJobs: "1,024"
        case .watchedQueues: "4,096"
        case .lockNameBytes: "512 bytes"
        case .lockInfo: "16"
        case .lockInfoBytes: "1 KiB"
        case .jsonBytes: "8 MiB"
        case .jsonDepth: "128"
        case .listItems: "64"
        case .appendBytes: "64 MiB"
        case .serviceRequestBytes: "1 MiB"
        case .serviceShardBytes: "8 MiB"
        case .serviceAnswerBytes: "64 MiB"
        case .serviceShards: "10,000"
        case .runningJobs: "1,000"
        case .keptJobs: "20,000"
        case .pods: "10,000"
        case .allPodsBytes: "64 MiB"
        case .nodePods: "250"
        case .workloads: "1,000"
        case .objects: "10,000"
        case .allConfigBytes: "64 MiB"
        case .queues: "100,000"
        case .locks: "65,536"
        case .credentials: "10,000"
        case .permissions: "64"
        case .tags: "32"
        case .tagBytes: "256 bytes"
        }
    }

    var subject: String {
        switch self {
        case .nameBytes: "length of a name"
        case .textBytes: "size of a command, argument or other text"
        case .variables: "variables of a job or container"
        case .requestBytes: "size of one change to the cluster"
        case .queryBytes: "length of the names and filters in a query"
        case .options: "options and arguments on a command line"
        case .shards: "shards of a job"
        case .leaves: "leaves of a job"
        case .jobVariableBytes: "size of a job's variable"
        case .jobBytes: "size of a job's commands and variables together"
        case .sources: "earlier jobs in one option of a job"
        case .headerBytes: "size of the input's header"
        case .windowBytes: "zstd window or xz dictionary"
        case .streamShardBytes: "size of a stream leaf's shard or answer"
        case .resultBytes: "size of a shard's result"
        case .checkpointBytes: "size of a checkpoint"
        case .loginVariables: "variables of an ssh login"
        case .loginBytes: "size of an ssh login's variables together"
        case .shippedFiles: "files that a job ships"
        case .folderDepth: "levels of folders that a job ships"
        case .archiveDepth: "names in a path that is unpacked"
        case .sharedPathBytes: "length of a shared directory's path"
        case .bracePatterns: "patterns that braces make"
        case .sheetBytes: "size of a sample sheet"
        case .rowBytes: "size of a sample sheet's row"
        case .columns: "columns of a sample sheet"
        case .manifestBytes: "size of a manifest file"
        case .manifestDepth: "levels of nesting in a manifest"
        case .manifestValues: "values in a manifest file"
        case .manifestItems: "items of a list in a manifest"
        case .manifestAliases: "aliases in a manifest file"
        case .manifestTextBytes: "text of a manifest file, with its aliases expanded"
        case .configBytes: "size of a ConfigMap's or Secret's values"
        case .files: "keys of a ConfigMap or Secret, or files of a volume"
        case .secretVariableBytes: "size of a Secret's value in a variable"
        case .replicas: "pods of a workload"
        case .scheduleBytes: "length of a CronJob's schedule"
        case .workQueues: "queues of a WorkQueue"
        case .podBytes: "size of a pod"
        case .expansionBytes: "size of a pod's expanded variables, arguments and downwardAPI files"
        case .containers: "containers of a pod"
        case .volumes: "volumes of a pod"
        case .mounts: "mounts of a container"
        case .ports: "ports of a container or Service"
        case .arguments: "words in a container's command or args"
        case .execArguments: "words in the command of exec"
        case .labels: "labels, annotations or node tags in one map"
        case .listEntries: "host aliases, pull secrets, probe headers or affinity rules in one list"
        case .capabilities: "capabilities in one list"
        case .groups: "supplemental groups of a pod"
        case .listeners: "listeners of a pod"
        case .keyBytes: "length of a key"
        case .pathBytes: "length of a path or other field of a pod"
        case .queueJobBytes: "size of a queue job"
        case .queueResultBytes: "size of a queue job's result"
        case .putJobs: "jobs in one put"
        case .batchJobs: "jobs in one reserve or HTTP request"
        case .watchedQueues: "queues that a worker watches"
        case .lockNameBytes: "length of the name of a lock or its holder"
        case .lockInfo: "pairs of information about a lock's holder"
        case .lockInfoBytes: "length of a key or value in a lock holder's information"
        case .jsonBytes: "size of a JSON body"
        case .jsonDepth: "levels of nesting in JSON"
        case .listItems: "items of a job's option over HTTP"
        case .appendBytes: "size of the shards in one request"
        case .serviceRequestBytes: "size of a request to a standing service"
        case .serviceShardBytes: "size of one shard's answer in a service"
        case .serviceAnswerBytes: "size of all shards' answers in a service"
        case .serviceShards: "shards of a standing service"
        case .runningJobs: "running scatter jobs"
        case .keptJobs: "scatter jobs in all"
        case .pods: "pods"
        case .allPodsBytes: "size of all pods together"
        case .nodePods: "pods on a node"
        case .workloads: "workloads"
        case .objects: "objects of one kind"
        case .allConfigBytes: "size of all ConfigMaps and Secrets together"
        case .queues: "queues"
        case .locks: "locks and elections that are held"
        case .credentials: "credentials"
        case .permissions: "permissions of a credential"
        case .tags: "tags of a node"
        case .tagBytes: "length of a node's tag, with its value"
        }
    }

    public var hint: String? {
        switch self {
        case .textBytes: "put it into a file"
        case .variables: "pass the values in a file"
        case .requestBytes: "send less at once"
        case .shards: "split the work into several jobs"
        case .jobVariableBytes: "ship it as a file"
        case .jobBytes: "ship them as files"
        case .bracePatterns: "use * instead"
        case .files: "split it, or pack the files into an archive"
        case .secretVariableBytes: "mount it as a file"
        case .podBytes: "put large files into an image or a volume claim"
        case .arguments: "put them into a file"
        case .execArguments: "pass them to xargs on standard input"
        case .queueJobBytes: "queue a reference to the data"
        case .putJobs: "put them in several batches"
        case .batchJobs: "send them in several batches"
        default: nil
        }
    }

    var isSize: Bool {
        switch self {
        case .nameBytes: true
        case .textBytes: true
        case .requestBytes: true
        case .queryBytes: true
        case .jobVariableBytes: true
        case .jobBytes: true
        case .headerBytes: true
        case .windowBytes: true
        case .streamShardBytes: true
        case .resultBytes: true
        case .checkpointBytes: true
        case .loginBytes: true
        case .sharedPathBytes: true
        case .sheetBytes: true
        case .rowBytes: true
        case .manifestBytes: true
        case .manifestTextBytes: true
        case .configBytes: true
        case .secretVariableBytes: true
        case .scheduleBytes: true
        case .podBytes: true
        case .expansionBytes: true
        case .keyBytes: true
        case .pathBytes: true
        case .queueJobBytes: true
        case .queueResultBytes: true
        case .lockNameBytes: true
        case .lockInfoBytes: true
        case .jsonBytes: true
        case .appendBytes: true
        case .serviceRequestBytes: true
        case .serviceShardBytes: true
        case .serviceAnswerBytes: true
        case .allPodsBytes: true
        case .allConfigBytes: true
        case .tagBytes: true
        default: false
        }
    }
}
