// The lists in the commands for queues that may be long.
import CommandKit

extension QueueReserve: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] { ["": \.tubes] }
}
