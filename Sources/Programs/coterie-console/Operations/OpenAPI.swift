// The table of operations as an OpenAPI 3.1 document.
import Model
import Wire

enum OpenAPI {
    static var document: JSONValue {
        var paths: JSONMembers = []
        for path in Operation.all.map(\.path) where !paths.contains(where: { $0.key == path }) {
            let methods = Operation.all.filter { $0.path == path }
            paths.value(path, .object(methods.map { .init($0.method.lowercased(), describe($0)) }))
        }
        let error = APISchema.object([
            .required("code", .choice(CoterieError.Code.allCases.map(\.rawValue))), .required("message", .string),
            .required("hint", .nullable(.string)),
        ])
        let failure: JSONValue = [
            "description": "The request failed.",
            "content": .object([member(.json(.object([.required("error", error)]))), member(.bytes("text/plain"))]),
        ]
        return [
            "openapi": "3.1.0", "info": ["title": "Coterie", "version": "1"], "paths": .object(paths),
            "components": [
                "securitySchemes": ["token": ["type": "http", "scheme": "bearer"]], "responses": ["failure": failure],
            ],
        ]
    }

    private static func describe(_ operation: Operation) -> JSONValue {
        func parameter(_ field: APIField, in place: JSONValue) -> JSONValue {
            [
                "name": .string(field.name), "in": place, "required": .bool(field.isRequired),
                "schema": field.schema.document,
            ]
        }
        let segments = operation.path.split(separator: "/")
        var parameters = segments.filter { $0.hasPrefix("{") }.map {
            parameter(.required(String($0.dropFirst().dropLast()), .string), in: "path")
        }
        parameters += operation.parameters.map { parameter($0, in: "query") }
        if operation.method != "GET" {
            parameters.append(parameter(.optional("Idempotency-Key", .string), in: "header"))
        }
        let security: JSONValue =
            switch operation.access {
            case .everyone: []
            case .readers, .readersOrNode: [["token": []], .object([])]
            case .token: [["token": []]]
            }
        let success: JSONValue = ["description": "Done.", "content": .object([member(operation.response)])]
        let failures: JSONMembers = [400, 401, 403, 404, 405, 409, 413, 500, 503, 504].map {
            .init("\($0)", ["$ref": "#/components/responses/failure"])
        }
        let words = [operation.method.lowercased()] + segments.map { String($0.filter { $0.isLetter || $0.isNumber }) }
        var members: JSONMembers = .pairs([
            "operationId": .string(words.joined(separator: "_")), "summary": .string(operation.summary),
            "security": security, "parameters": .array(parameters),
            "responses": .object(JSONMembers.pairs(["\(operation.status)": success]) + failures),
        ])
        if let body = operation.body { members.value("requestBody", ["content": .object([member(body)])]) }
        return .object(members)
    }

    private static func member(_ content: Operation.Content) -> JSONValue.Member {
        switch content {
        case .json(let schema): .init("application/json", ["schema": schema.document])
        case .bytes(let type):
            .init(
                type, type.hasPrefix("application/") ? ["schema": ["type": "string", "format": "binary"]] : .object([]))
        }
    }
}
