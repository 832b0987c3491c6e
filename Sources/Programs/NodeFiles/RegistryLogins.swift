// The logins that a pod's `imagePullSecrets` hold.
import Model
import Wire

package struct RegistryLogins {
    /// Each entry has a registry, perhaps with a path, and USER:PASSWORD in Base64 for it.
    private var entries: [(place: String, login: String)] = []
    /// What is wrong with the Secrets, for the message about a failed pull.
    package private(set) var problems: [String] = []

    /// `values` gives the opened values of a Secret, or nil if there is none of that name.
    package init(secrets: [String], values: (String) -> [String: [UInt8]]?) {
        for name in secrets {
            guard let data = values(name) else {
                problems.append("there is no Secret \(name)")
                continue
            }
            func document(_ key: String) -> JSONValue? { data[key].flatMap { try? JSONValue(parsing: $0) } }
            guard let members = (document(".dockerconfigjson")?["auths"] ?? document(".dockercfg"))?.objectValue else {
                problems.append("the Secret \(name) has no valid .dockerconfigjson")
                continue
            }
            for member in members {
                let user = member.value["username"]?.stringValue
                let password = member.value["password"]?.stringValue
                let plain = user.map { Base64.encode(Array("\($0):\(password ?? "")".utf8)) }
                let login = member.value["auth"]?.stringValue.flatMap { $0.isEmpty ? nil : $0 } ?? plain
                if let login { entries.append((Self.place(member.key), login)) }
            }
        }
    }

    /// The registry and path in a key of Docker's configuration, without the scheme and API version that `docker login`
    /// adds.
    private static func place(_ key: String) -> String {
        var parts = key.trimmingPrefix("https://").trimmingPrefix("http://").split(separator: "/")
        if parts.count == 2, ["v1", "v2"].contains(parts[1]) { parts.removeLast() }
        if ["index.docker.io", "registry-1.docker.io"].contains(parts.first) { parts[0] = "docker.io" }
        return parts.joined(separator: "/")
    }

    /// A file in the format of containers-auth.json with the most specific login for an image. Nil if there is none.
    package func file(for image: ImageReference) -> [UInt8]? {
        let fitting = entries.filter { (image.repository + "/").hasPrefix($0.place + "/") }
        guard let entry = fitting.max(by: { $0.place.count < $1.place.count }) else { return nil }
        let registry = String(image.repository.prefix { $0 != "/" })
        let document: JSONValue = ["auths": [registry: ["auth": .string(entry.login)]]]
        return document.utf8
    }
}
