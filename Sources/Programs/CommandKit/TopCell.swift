// A cell of the tables of `top` and of the usage columns of other commands.
import Model
import Wire

/// The text of a cell, and a style (such as good or bad) that the screen may show as a colour.
package struct TopCell {
    package enum Style { case plain, good, bad, doubtful, faint }

    package var text: String
    /// The cell's numeric value, if any. Such cells sort by value and are right-aligned.
    package var value: Double?
    package var style: Style = .plain

    package init(text: String, value: Double? = nil, style: Style = .plain) {
        self.text = text
        self.value = value
        self.style = style
    }

    package static func number(_ value: Double, _ style: Style = .plain) -> TopCell {
        TopCell(text: value == 0 ? "0" : shortNumber(value), value: value, style: value == 0 ? .plain : style)
    }
    package static func words(_ text: String, _ style: Style = .plain) -> TopCell { TopCell(text: text, style: style) }
    package static func state(_ text: String) -> TopCell {
        switch text {
        case "alive", "Running", "Succeeded", "running", "succeeded": TopCell(text: text, style: .good)
        case "dead", "unhealthy", "Failed", "failed", "CrashLoopBackOff", "Error", "NodeLost":
            TopCell(text: text, style: .bad)
        case "left", "cancelled": TopCell(text: text, style: .faint)
        default: TopCell(text: text, style: .doubtful)
        }
    }
}

/// A number for people in at most five characters: `7`, `3.5`, `950`, `12k`, `3.4M`.
package func shortNumber(_ value: Double) -> String {
    var value = value
    for unit in ["", "k", "M", "G"] {
        if value < 999.5 || unit == "G" {
            let isWhole = value == value.rounded() || value >= 9.95
            return fixed(value, digits: isWhole ? 0 : 1) + unit
        }
        value /= 1_000
    }
    return "∞"
}
