// kubectl's `-n`. The cluster has one set of names, in which the object NAME of the namespace SPACE is called NAME.SPACE.
import ArgumentParser
import CommandKit
import Model
import Wire

struct Namespace: Sendable {
    static var help: ArgumentHelp { "The namespace: NAME then means NAME.NAMESPACE." }
    static var flag: NameSpecification { [.customShort("n"), .customLong("namespace")] }

    let name: String

    @Sendable init(_ text: String) throws {
        guard !text.isEmpty, text.utf8.allSatisfy({ (97...122).contains($0) || (48...57).contains($0) || $0 == 45 })
        else { throw ValidationError("a namespace has lower-case letters, digits and dashes") }
        name = text
    }

    /// The rule of a label selector for the pods of this namespace.
    var rule: String {
        name == PodSpec.defaultNamespace ? "!" + PodSpec.namespaceLabel : PodSpec.namespaceLabel + "=" + name
    }

    /// Whether an object is in this namespace. Pods and workloads have a namespace label; for other objects, the name
    /// decides.
    func contains(_ object: JSONValue, kind: String) -> Bool {
        if kind == "Pod" || KindName.patterns.contains(kind) {
            return GetCommand.labels(object)?[PodSpec.namespaceLabel]?.stringValue ?? PodSpec.defaultNamespace == name
        }
        let own: String = object["metadata"]?.string("name") ?? ""
        return name == PodSpec.defaultNamespace ? !own.contains(".") : isPart(of: own)
    }

    /// Whether an object's name already includes this namespace, as `web.shop` and its pod `web.shop-0` include `shop`.
    fileprivate func isPart(of object: String) -> Bool {
        guard let place = object.ranges(of: "." + name).last else { return false }
        let rest: Substring = object[place.upperBound...]
        return rest.isEmpty || rest.first == "-" && rest.allSatisfy { $0 == "-" || $0.isNumber }
    }
}

extension Namespace? {
    /// The object's full name in the cluster, with the namespace appended. A name that has the namespace already stays
    /// as it is.
    func qualified(_ object: String, kind: String) -> String {
        guard let self, self.name != PodSpec.defaultNamespace, !self.isPart(of: object),
            !["Node", "Gather"].contains(kind)
        else { return object }
        return object + "." + self.name
    }
}
