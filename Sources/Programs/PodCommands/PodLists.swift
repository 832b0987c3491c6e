// The lists in the commands for pods that may be long.
import CommandKit

extension DeleteCommand: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] { ["": \.target] }
}

extension WaitCommand: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] { ["": \.target] }
}

extension ExecCommand: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] { ["": \.command] }
}

extension CreateConfigMap: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] {
        ["--from-literal": \.sources.fromLiteral, "--from-file": \.sources.fromFile]
    }
}

extension CreateGenericSecret: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] {
        ["--from-literal": \.sources.fromLiteral, "--from-file": \.sources.fromFile]
    }
}
