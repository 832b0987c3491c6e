// The lists in the commands for queues that may be long.
import CommandKit

extension QueueReserve: ListCommand {
    static var lists: [String: WritableKeyPath<Self, [String]>] { ["": \.tubes] }
}
