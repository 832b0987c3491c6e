// The lists in the commands for jobs that may be long.
import CommandKit

extension ScatterCommand: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] {
        [
            "": \.strayWords, "--env": \.flags.env, "--files": \.source.files, "--file": \.shipped.file,
            "--file-column": \.source.fileColumn, "--file-from": \.source.fileFrom, "--each": \.source.each,
            "--after": \.source.after, "--grid": \.records.grid, "--on": \.submission.on,
        ]
    }
}

extension GatherRetry: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] {
        ["--env": \.settings.env, "--on": \.settings.on, "--file": \.shipped.file]
    }
}

extension GatherDelete: ListCommand {
    package static var lists: [String: WritableKeyPath<Self, [String]>] { ["": \.ids] }
}
