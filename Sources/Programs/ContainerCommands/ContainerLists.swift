// The arguments of a user's program may be many.
import CommandKit

extension WorkCommand: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] { ["": \.command] }
}

extension WorkerCommand: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] { ["": \.command] }
}

extension ElectCommand: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] { ["": \.command] }
}
