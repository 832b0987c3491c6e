// Combines the settings of a command. A flag overrides the `COTERIE_*` variable, which overrides the configuration
// file, which overrides the default.
import Client
import CommandKit
import Glibc
import Manifests
import Model
import Transport

package struct Settings: Sendable {
    private let file: [String: ConfigValue]
    private let path: String?

    /// Settings without a configuration file.
    package init() { (file, path) = ([:], nil) }

    /// Reads the configuration file, if one is named by the flag or by `COTERIE_CONFIG`.
    package init(config: String?, known: [String: ValueKind], skipsUnknown: Bool = false) throws {
        path = config ?? environment("COTERIE_CONFIG")
        guard let path else {
            file = [:]
            return
        }
        file = try ConfigurationFile.parse(
            file: path, text: try readFile(path, limit: 1 << 20), known: known, skipsUnknown: skipsUnknown)
    }

    /// The value of a setting and its origin, for error messages.
    package func text(_ key: String, flag: String?, variable: String?) -> (value: String, origin: String)? {
        if let flag { return (flag, "--\(key)") }
        if let variable, let value = environment(variable) { return (value, variable) }
        guard let value = file[key] else { return nil }
        let origin = "\(path ?? ""): \(key)"
        switch value {
        case .string(let text): return (text, origin)
        case .integer(let number): return (String(number), origin)
        case .boolean(let truth): return (String(truth), origin)
        case .duration(let span): return (span.description, origin)
        case .size(let size): return (String(size), origin)
        case .strings(let list): return (list.joined(separator: ","), origin)
        }
    }

    /// Like ``text(_:flag:variable:)``, for a setting whose `COTERIE_*` variable is named after the flag.
    package func text(_ key: String, flag: String?) -> (value: String, origin: String)? {
        text(key, flag: flag, variable: "COTERIE_" + key.uppercased().replacing("-", with: "_"))
    }

    /// A setting that is one of a few words.
    package func choice<Value: RawRepresentable<String> & CaseIterable>(_ key: String, flag: String?)
        throws(CoterieError)
        -> Value?
    {
        guard let (text, origin) = text(key, flag: flag) else { return nil }
        if let value = Value(rawValue: text) { return value }
        let words = Value.allCases.map(\.rawValue)
        throw CoterieError(
            .badInput, "\(origin) \(text): unknown",
            hint: words.dropLast().joined(separator: ", ") + " or " + (words.last ?? ""))
    }

    /// The values of a flag that can be repeated. The environment variable holds them separated by commas.
    package func texts(_ key: String, flags: [String], variable: String?) -> (values: [String], origin: String) {
        if !flags.isEmpty { return (flags, "--\(key)") }
        if let variable, let value = environment(variable) {
            return (value.split(separator: ",").map(String.init), variable)
        }
        guard case .strings(let list)? = file[key] else { return ([], "--\(key)") }
        return (list, "\(path ?? ""): \(key)")
    }

    package func number(_ key: String, flag: Int?, variable: String?) throws(CoterieError) -> Int? {
        guard let (text, origin) = text(key, flag: flag.map(String.init), variable: variable) else { return nil }
        guard let number = Int(text) else { throw CoterieError(.badInput, "\(origin): \(text) is not a number") }
        return number
    }

    /// The address of a node, whose port may be left out.
    package func address(_ key: String, flag: String?, variable: String?) throws(CoterieError) -> SocketAddress? {
        guard let (text, origin) = text(key, flag: flag, variable: variable) else { return nil }
        return try resolveAddress(NodeAddresses.withPort(text), for: origin)
    }
}

extension Settings {
    /// The setting `cores` of `up` and `agent`.
    package func cores(flag: String?) throws(CoterieError) -> Int? {
        guard let (text, origin) = text("cores", flag: flag) else { return nil }
        guard let count = Int(text), (1...4_096).contains(count) else {
            throw CoterieError(.badInput, "\(origin) \(text): from 1 to 4096 cores are possible")
        }
        return count
    }

    package func niceness(flag: String?) throws(CoterieError) -> Int? {
        guard let (text, origin) = text("nice", flag: flag) else { return nil }
        guard let value = Int(text), (0...19).contains(value) else {
            throw CoterieError(.badInput, "\(origin) \(text): from 0 to 19, the lowest priority, are possible")
        }
        return value
    }

    package func jobStorage(flag: String?) throws(CoterieError) -> Int? {
        guard let (text, origin) = text("job-storage", flag: flag) else { return nil }
        guard let size = ByteSize.parse(text), size >= 32 << 20 else {
            throw CoterieError(.badInput, "\(origin) \(text): at least 32MiB is needed", hint: "use 500MiB or 50GiB")
        }
        return Int(clamping: size)
    }
}
