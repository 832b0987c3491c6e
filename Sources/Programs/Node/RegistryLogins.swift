// The logins that a pod's `imagePullSecrets` hold.
import Model
import Wire

struct RegistryLogins {
    /// A registry, perhaps with a path, and USER:PASSWORD in base64.
    private var entries: [(place: String, login: String)] = []
    /// What is wrong with the Secrets, for the message about a failed pull.
    private(set) var problems: [String] = []

    /// `values` gives the opened values of a Secret, or nil if there is none of that name.
    init(secrets: [String], values: (String) -> [String: [UInt8]]?) {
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
                let (user, password) = (member.value["username"]?.stringValue, member.value["password"]?.stringValue)
                let plain = user.map { Base64.encode(Array("\($0):\(password ?? "")".utf8)) }
                let login = member.value["auth"]?.stringValue.flatMap { $0.isEmpty ? nil : $0 } ?? plain
                if let login { entries.append((Self.place(member.key), login)) }
            }
        }
    }

    /// Without the scheme and the version of the API, which `docker login` adds.
    private static func place(_ key: String) -> String {
        var parts = key.trimmingPrefix("https://").trimmingPrefix("http://").split(separator: "/")
        if parts.count == 2, ["v1", "v2"].contains(parts[1]) { parts.removeLast() }
        if ["index.docker.io", "registry-1.docker.io"].contains(parts.first) { parts[0] = "docker.io" }
        return parts.joined(separator: "/")
    }

    /// A file in the format of containers-auth.json with the most specific login for an image. Nil if there is none.
    func file(for image: ImageReference) -> [UInt8]? {
        let fitting = entries.filter { (image.repository + "/").hasPrefix($0.place + "/") }
        guard let entry = fitting.max(by: { $0.place.count < $1.place.count }) else { return nil }
        let registry = String(image.repository.prefix { $0 != "/" })
        let document: JSONValue = ["auths": .object([.init(registry, ["auth": .string(entry.login)])])]
        return document.utf8
    }
}
