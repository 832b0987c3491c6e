// Follows the node's ``SSHLogin``, which `up` writes and removes while the agent runs.
import Glibc
import Pods

package struct SSHLoginWatch {
    package private(set) var login: SSHLogin?
    /// Whether the cluster last said that the other hosts have a newer login.
    package var isOutdated: Bool = false
    private let data: String
    private var stamp: [Int] = []

    init(dataDirectory: String) {
        data = dataDirectory
        _ = refresh()
    }

    /// Returns whether the login has changed.
    package mutating func refresh() -> Bool {
        var info = stat()
        let exists: Bool = stat(SSHLogin.file(in: data), &info) == 0
        let found: [Int] =
            exists ? [Int(truncatingIfNeeded: info.st_ino), info.st_mtim.tv_sec, info.st_mtim.tv_nsec] : []
        // A file that could not be read, as for lack of descriptors, is tried again.
        guard found != stamp || exists && login == nil else { return false }
        let earlier: SSHLogin? = login
        stamp = found
        login = SSHLogin(inDataDirectory: data)
        return login != earlier
    }
}
