// The fields of a job's record that need ``FeatureLevel/wholePipelines``. They travel beside the record, so that a
// client of an earlier release can still follow the job.
import Wire

struct PipelineFields: TaggedRecord {
    var createdAtLevel: Int = 0
    var isIntermediate: Bool = false
    var inheritedHeader: [Blob] = []

    static var absent: PipelineFields { PipelineFields() }

    mutating func fields(_ field: inout FieldCoder) {
        field(1, &createdAtLevel)
        field(2, &isIntermediate)
        field(3, &inheritedHeader)
    }
}

extension ScatterJob {
    var pipelineFields: PipelineFields {
        get {
            PipelineFields(
                createdAtLevel: createdAtLevel, isIntermediate: spec.intermediate, inheritedHeader: inheritedHeader)
        }
        set {
            createdAtLevel = newValue.createdAtLevel
            spec.intermediate = newValue.isIntermediate
            inheritedHeader = newValue.inheritedHeader
        }
    }
}
