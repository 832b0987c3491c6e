"""The options of a scatter job. After a change, run `python3 -m codegen`.

An option that is only passed on needs one row, and its name under one of the `HEADINGS`: all five clients get it, it is stored, and the
root and the leaves find it in their `ScatterGatherSpec`. With a row in `RETRY_OPTIONS`, a retry can change it too.
"""

from dataclasses import replace

from . import kinds
from .limits import LIMITS
from .schema import UNLIMITED, Absent, As, Client, DefaultSharder, Field, Heading, Option, Retry, Rule, Via

CLI, MANIFEST, HTTP, SWIFT, PYTHON = Client
ALL = (CLI, MANIFEST, HTTP, SWIFT)
DAY = 86_400_000

#: These are also constants of `ScatterGatherSpec`.
CONSTANTS = {"shardLimit": LIMITS["shards"].maximum, "parallelLimit": LIMITS["leaves"].maximum, "defaultRetries": 3}
SHARDS, ANY_TIME = (1, CONSTANTS["shardLimit"]), (1, 36_500 * DAY)
ROOT_GROUPS = ("GatherFlags", "RecordFlags")

TEXT_ONLY = Absent("a manifest's input is text without zero bytes")
NO_LOCAL_FILES = Absent("a manifest cannot read local files")
NO_RESULT = Absent("`apply` does not wait; give the flag to `gather result`")
NO_EXIT_CODE = Absent("there is no process to exit; each result has its exit code")
NEVER_WAITS = Absent("submitting never waits for the result")
SENDS_INPUT = Absent("the client sends files and input by itself")

OPTIONS = [
    Option(
        "leaf", kinds.COMMAND, "The command for one shard.", Field(1, type="String", default='""'), group="LeafFlags", in_service=True,
        manifest=As(help="A line for the shell, run once a shard: shard on stdin, result on stdout."),
        swift=Via("scatter(leaf, …)"), python=Via("submit(command, …)"),
    ),
    Option(
        "merge", kinds.COMMAND, "The command for all results.", Field(2), in_service=True,
        manifest=As(help="A line for the shell, run once: results on stdin in shard order. Default: they are concatenated."),
    ),
    Option(
        "mergeFiles", kinds.SWITCH, "The merge also finds the results as files in $COTERIE_RESULTS.", Field(3),
        manifest=As(help="The merge also finds the results as files in $COTERIE_RESULTS. Default false."),
    ),
    Option(
        "lines", kinds.COUNT, "Maximum number of lines in a shard.", range=(1, UNLIMITED),
        manifest=As(range=(1, 1_000_000_000)), swift=Via(".lines(n)"),
    ),
    Option("shards", kinds.COUNT, "Number of shards, of similar size.", range=SHARDS, swift=Via(".shards(n)")),
    Option(
        "bytes", kinds.SIZE, "Maximum size of a shard; records stay whole.", range=(1, UNLIMITED),
        cli=As(help="Maximum size of a shard; lines stay whole."), swift=Via(".bytes(n)"),
    ),
    Option(
        "index", kinds.COUNT, "Number of shards without input.", range=SHARDS, in_service=True,
        manifest=As(help="Number of shards without input: the leaf goes by $COTERIE_SHARD."), swift=Via(".count(n)"),
    ),
    Option(
        "args", kinds.SWITCH, "Each input line is one shard's argument.",
        manifest=As(help="true: one shard per input line, given to the leaf as $1."), swift=Via(".arguments(list)"),
        python=As(kind=kinds.WORDS, help="One shard for each item, which the command gets as $1.", note="the list of arguments"),
    ),
    Option(
        "parallel", kinds.COUNT, "Shards at a time (default: one for each core, shared with other jobs).", Field(5, default="3"),
        range=(1, CONSTANTS["parallelLimit"]), is_always_expanded=True, in_service=True,
        manifest=As(help="Leaf pods. Default: one for each core of each node; 3 when expanded."),
    ),
    Option(
        "shardTimeout", kinds.DURATION, "Longest time of one attempt.", Field(6, is_checked=False), range=ANY_TIME, in_service=True,
        manifest=As(help="For one attempt of a shard."),
    ),
    Option(
        "deadline", kinds.DURATION, "Longest time of the whole; the result is partial then.", Field(7, is_checked=False),
        range=ANY_TIME, in_service=True, manifest=As(help="For the whole job; then the result is partial."),
    ),
    Option(
        "retries", kinds.COUNT, "Attempts after the first (default 3).", Field(8, default=str(CONSTANTS["defaultRetries"])),
        range=(0, 100), is_always_expanded=True, manifest=As(help="Further attempts of a shard that failed. Default 3."),
    ),
    Option(
        "checkpoint", kinds.TEXT, "A file in the shard's directory. Its newest version that was renamed into place is put back for the next attempt.",
        Field(137), value_name="file",
    ),
    Option("failFast", kinds.SWITCH, "Stop the job when a shard has failed for good; finished shards are kept.", Field(90)),
    Option(
        "hedge", kinds.HEDGE, "When a slow shard is started a second time: auto, off or a duration (default off).",
        Field(9, default="ScatterGatherSpec.Hedge.off"), is_always_expanded=True,
        manifest=As(help="When a slow shard is tried a second time elsewhere. Default off."),
    ),
    Option(
        "okExit", kinds.EXIT_CODES, "Exit codes of the leaf that count as success besides 0.", Field(10),
        cli=As(help="Exit codes of the leaf that count as success, such as 0,1 for grep."),
    ),
    Option(
        "minSuccess", kinds.SHARE, "The share of shards that must succeed, 0 to 1 (default 1).", Field(11, default="1"),
        range=(0, 1), is_always_expanded=True, in_service=True, manifest=As(help="The share of shards that must succeed. Default 1."),
    ),
    Option(
        "outputHeader", kinds.COUNT, "Number of lines at the start of each result that the output has only once; 0 keeps all lines.",
        Field(26), range=(0, 10_000), manifest=As(help="Number of lines at the start of each result that the output has only once."),
    ),
    Option(
        "unordered", kinds.SWITCH, "Results as they come.", Field(12),
        manifest=As(help="Results as they come instead of in shard order. Default false."),
    ),
    Option(
        "streamLeaf", kinds.SWITCH, "Start the leaf once, and pass it many shards: a line of output for each line of input.", Field(13),
        in_service=True, manifest=As(help="One leaf process answers many shards, a line for a line. Default false."),
    ),
    Option(
        "frames", kinds.SWITCH, "With {streamLeaf}: each shard and answer is a 4-byte big-endian length and that many bytes.",
        Field(23, "streamFrames"), in_service=True,
        manifest=As(help="With streamLeaf: length-prefixed frames instead of lines. Default false."),
    ),
    Option(
        "tagged", kinds.SWITCH, "With {streamLeaf}: each line begins with an id, which its answer repeats; other output goes to the log.",
        Field(129, "streamTagged"), in_service=True,
        manifest=As(help="With streamLeaf: each line begins with an id, which its answer repeats. Default false."),
    ),
    Option(
        "strict", kinds.DEFAULT_ON,
        "If false: count only a line's own exit code, keep state between shards, and only warn about doubtful input and results. Default true.",
        Field(128, type="Bool", help="Whether commands are checked, shards start from the same state, and doubts are errors."), in_service=True,
        cli=As(help="--no-strict: count only a line's own exit code, keep state between shards, and only warn about doubtful input and results."),
    ),
    Option(
        "setup", kinds.COMMAND, "A command that prepares each leaf's directory, once.", Field(20), in_service=True,
        manifest=As(help="A line for the shell, run once in the working directory of each leaf."),
    ),
    Option(
        "cacheSetup", kinds.SWITCH, "Run the setup once for each node, and reuse its result in your later jobs with the same files.", Field(60),
    ),
    Option(
        "shell", kinds.TEXT, "The shell for leaf, setup and merge, such as sh: a name in PATH, or a path (default bash; /bin/sh without it, or if not strict).", Field(27),
        value_name="program",
    ),
    Option(
        "env", kinds.VARIABLES, "Variables for leaf, setup and merge.", Field(19, "environment"), value_name="variable",
        in_service=True, cli=As(help="NAME=VALUE, or NAME to pass on yours; may be repeated."), swift=As("environment"),
    ),
    Option(
        "copies", kinds.COUNT, "Nodes that must have synced input and results (default 2, or 1 on a single node).",
        Field(17, default="0", help="How many nodes must have synced the job's data. 0 means two, or one in a cluster of one node."),
        range=(1, 7), manifest=As(help="Nodes that must have synced the job's data. Default 2."),
    ),
    Option(
        "keep", kinds.DURATION, "How long the job is kept after its end (default 7d).",
        Field(18, default="TimeSpan.seconds(7 * 86_400)", is_checked=False), range=ANY_TIME,
        manifest=As(range=(1_000, 3_650 * DAY), help="How long the job is kept after its end. Default 7d."),
    ),
    Option(
        "input", kinds.INPUT, "The input itself.", group="SourceFlags",
        cli=As(help="The input; - is standard input (default).", note="a file; standard input by default"),
        manifest=As(help="The input itself. Default: the client streams it.", note="text"),
        http=As(note="text, or the body of `PUT …/input`"), swift=Via(".text, .data, .file"),
        python=As(help="Data, a `pathlib.Path`, an open file, or an iterable of pieces of data.", note="data, a `Path` or a file"),
    ),
    Option(
        "shardFiles", kinds.PATTERNS, "One shard for each file that matches a pattern, passed as $1.", group="SourceFlags",
        cli=As("--files", help="One shard for each file that matches, or each folder if the pattern ends with /, passed as $1; may be repeated."),
        manifest=NO_LOCAL_FILES,
        http=As(help="The input is a tar archive, and each of its files is a shard, passed as $1.", note="true; the input is a tar archive"),
        swift=Via(".files(paths)"), python=As(note="patterns of the module `glob`"),
    ),
    Option(
        "rows", kinds.SHEET, "A sample sheet in CSV or TSV: one shard for each row, with a variable for each column.",
        Field(110, "shardsAreRows", help="Each shard is a row of a sample sheet. `shardsAreFiles` is set too."), group="SourceFlags",
        manifest=As(note="text"), http=As(help="The input is a sample sheet, and each of its rows is a shard.", note="true; the input is the sheet"),
        swift=Via("scatter(leaf, rows:)"), python=As(note="a path"),
    ),
    Option(
        "fileColumns", kinds.TEXTS, "Columns of the sample sheet whose cells name a file or folder, which goes to that row's shard.",
        Field(111), group="SourceFlags", value_name="column", manifest=NO_LOCAL_FILES,
        cli=As("--file-column", help="A column of --rows whose cells name a file or folder, which goes to that row's shard; may be repeated."),
        http=As(note="the input is a tar archive of the sheet and these files"),
    ),
    Option(
        "cache", kinds.SWITCH, "Reuse the results of your earlier jobs with this option, for shards that would get the same.", Field(112),
    ),
    Option("refresh", kinds.SWITCH, "With {cache}: run every shard again, and never reuse its older results afterwards.", Field(130)),
    Option(
        "fromJob", kinds.JOB, "A job whose output is the input. This job waits until that one has succeeded.", Field(131),
        group="SourceFlags", swift=Via("scatter(leaf, from:)"),
        cli=As("--from", help="Take the input from this job, once it has succeeded: its output, or with --files its returned files."),
    ),
    Option(
        "fromFiles", kinds.TEXTS, "With {fromJob}: one shard for each of its returned files that matches a pattern, or each folder if that ends with /.",
        Field(132), cli=Via("--files"), swift=Via("scatter(leaf, from:, files:)"), python=Via("shard_files"),
    ),
    Option(
        "fileFrom", kinds.JOBS, "Jobs whose returned files every shard and the merge get. This job waits until they have succeeded.", Field(133),
        group="SourceFlags",
        cli=As(help="Give every shard and the merge the returned files of this job, once it has succeeded; may be repeated."),
    ),
    Option(
        "each", kinds.JOBS, "One shard for each shard of these jobs, with its variables, argument, returned files and output.",
        Field(134, "eachJobs"), group="SourceFlags", swift=Via("scatter(leaf, each:)"),
        cli=As(help="One shard for each shard of this job, with its variables, argument, returned files and output; repeat it to join stages."),
    ),
    Option(
        "after", kinds.JOBS, "Jobs that must succeed before this one starts. It gets none of their data.", Field(135, "afterJobs"),
        group="SourceFlags", cli=As(help="Start only when this job has succeeded; may be repeated."),
    ),
    Option(
        "grid", kinds.TEXTS, "Axes such as NAME=A,B or NAME=1..5: one shard for each combination, in $NAME.", Field(25),
        group="RecordFlags", value_name="axis", swift=Via("scatter(leaf, grid:)"),
        cli=As(help="NAME=A,B or NAME=1..5: one shard for each combination, in $NAME; may be repeated."),
    ),
    Option(
        "csv", kinds.SWITCH, "Records are rows of CSV or TSV, and every shard gets the header.", Field(None), group="RecordFlags",
        aliases=("--csv", "--tsv"), http=Via("records=csv"), swift=Via("format: .csv"),
    ),
    Option(
        "header", kinds.COUNT, "Number of header lines, which every shard gets; 0 says that the input is plain lines.", Field(None), range=(0, 10_000),
        group="RecordFlags", http=Via("header=N"),
    ),
    Option(
        "recordStart", kinds.LITERAL, "A record begins at a line with this prefix, as > in FASTA.", Field(None),
        group="RecordFlags", http=Via("records=start:PREFIX"),
    ),
    Option(
        "recordLines", kinds.COUNT, "Number of lines in a record, as 4 in FASTQ.", Field(None), range=(1, 1_000_000),
        group="RecordFlags", http=Via("records=lines:N"),
    ),
    Option(
        "nulTerminated", kinds.SWITCH, "Records end with a zero byte, as from find -print0.", Field(None), group="RecordFlags",
        aliases=("-0", "--null"), cli=As("--null"), manifest=TEXT_ONLY, http=Via("records=nul"),
    ),
    Option(
        "decompress", kinds.OVERRIDE, "Whether input in gzip, zstd, xz or bzip2 is decompressed.", Field(None), group="RecordFlags",
        cli=As(
            help="Decompress gzip, zstd, xz or bzip2. This is the default, except for plain lines with --shards 1.",
            note="by default, except for plain lines with `--shards 1`",
        ),
        manifest=TEXT_ONLY, http=Via("decompress=1", note="by default, except for one shard of plain lines"),
        swift=As(
            help="Whether input in gzip, zstd, xz or bzip2 is decompressed. If nil, it is, except for one shard of plain lines in memory.",
            note="by default as in HTTP, and always a `.file`",
        ),
        python=As(note="by default as in HTTP"),
    ),
    Option(
        "workdir", kinds.DIRECTORY, "A project to ship as the working directory; honours .gitignore.", group="ShippedFileFlags",
        manifest=NO_LOCAL_FILES, http=Via("PUT …/files"),
    ),
    Option(
        "files", kinds.FILES, "Files and folders for the working directories of leaves and merge.", group="ShippedFileFlags", in_service=True,
        cli=As("--file", help="A file or folder for the working directories of leaves and merge; may be repeated."),
        manifest=As(help="Relative paths to texts, put into the working directories of leaves and merge.", note="paths to texts"),
        http=As(help="Relative paths to texts, put into the working directories of leaves and merge.", note="paths to texts"),
    ),
    Option(
        "copyFiles", kinds.SWITCH, "Give each leaf a plain copy of the shipped files, however large, and let it run the setup itself.",
        Field(127), group="SubmissionFlags",
    ),
    Option(
        "here", kinds.HERE, "A shared directory in which leaves, setup and merge run, under the submitter's account.", Field(125),
        group="SubmissionFlags", cli=As(help="Run in this directory, under your account, on the nodes that share it.", note="the path is optional"),
        python=As(help="Run in this shared directory, or with True in the current one, under your account.", note="`True` or a path"),
    ),
    Option(
        "inPlace", kinds.SWITCH, "Also return what a shard creates or changes in its directory, and which of its inputs it deletes.", Field(138),
        cli=As(help="Bring back what a shard creates or changes in its directory, beside its inputs, and delete the inputs that it deletes."),
        manifest=As(note="the files come with `gather result --out`"), http=As(note="the files are in `GET …/out`"),
        swift=As(note="`job.saveFiles()` applies that"), python=As(note="`job.save_files()` applies that"),
    ),
    Option(
        "out", kinds.DIRECTORY, "Where to put the files that leaves write into $COTERIE_OUT.", group="ResultFlags",
        manifest=NO_RESULT, http=Via("GET …/out"), swift=Via("job.saveFiles(to:)"), python=Via("job.save_files(directory)"),
    ),
    Option(
        "summary", kinds.FILE, "Write the job's figures there, as JSON.", group="ResultFlags",
        manifest=NO_RESULT, http=Via("GET …/wait"), swift=Via("job.wait()"), python=Via("job.wait()"),
    ),
    Option(
        "propagate", kinds.SWITCH, "Exit with the leaf's code if it fails for good.", group="ResultFlags",
        manifest=NO_RESULT, http=NO_EXIT_CODE, swift=NO_EXIT_CODE, python=NO_EXIT_CODE,
    ),
    Option("name", kinds.NAME, "The job's id (default: a random one).", group="SubmissionFlags", manifest=Via("metadata.name")),
    Option(
        "image", kinds.NAME, "What the pods see as their root file system. (default: localhost/host)",
        Field(14, default="ImageReference.host"), group="SubmissionFlags", value_name="image", in_service=True,
        manifest=As(help="Of root and leaves. Default localhost/host."),
    ),
    Option(
        "template", kinds.TEMPLATE, "A pod template for the leaves, as YAML or JSON: image, volumes, Secrets, sidecars.",
        group="SubmissionFlags", in_service=True,
        cli=As(help="A pod template for the leaves: image, volumes, Secrets, sidecars.", note="a file"),
        manifest=As(help="The pod of each leaf. The leaf command runs in its container named leaf; the others are sidecars."),
        http=As(note="an object, or its text"), swift=As(note="its text"),
        python=As(help="A pod template for the leaves, as a file or a mapping: image, volumes, Secrets, sidecars.", note="a file or a mapping"),
    ),
    Option(
        "on", kinds.PAIRS, "Tags that the leaves' nodes must have.", Field(15, "nodeSelector"), group="SubmissionFlags",
        value_name="tag", in_service=True, cli=As(help="KEY=VALUE of the nodes that may run leaves; may be repeated."),
        http=As("nodeSelector"), swift=As("nodeSelector"),
    ),
    Option(
        "cpus", kinds.CORES, "Cores that a shard reserves, and may use.", Field(21, "resources.cpuMilli", default="0", is_checked=False),
        range=(10, 1_024_000), group="SubmissionFlags",
        http=As("cpuMilli", help="Thousandths of a core that a shard reserves, and may use.", note="thousandths"),
        swift=As(
            "milliCPUs", range=(1, 2**32 - 1), help="Thousandths of a core that a shard reserves, and may use; 0 for no limit.", note="thousandths"
        ),
    ),
    Option(
        "memory", kinds.MEMORY, "Memory that a leaf reserves, and may use.", Field(22, "resources.memoryBytes", default="0", is_checked=False),
        range=(0, UNLIMITED), group="SubmissionFlags", http=As("memoryBytes", range=(1, 2**50)),
        swift=As(help="Bytes of memory that a leaf reserves, and may use; 0 for no limit."),
    ),
    Option(
        "gpus", kinds.AMOUNT, "Whole GPUs that each shard has to itself.", Field(126, "resources.gpus", "UInt64", "0"), range=(1, 64),
        group="SubmissionFlags",
    ),
    Option(
        "detach", kinds.SWITCH, "Return when the input is stored; prints the job's id.", group="SubmissionFlags",
        manifest=NEVER_WAITS, http=NEVER_WAITS, swift=NEVER_WAITS, python=NEVER_WAITS,
    ),
    Option(
        "intermediate", kinds.SWITCH, "Let the results go when room is needed, once all their consumers and a final stage have succeeded.",
        Field(136), group="SubmissionFlags",
    ),
    Option(
        "open", kinds.SWITCH, "Files and input follow in further requests.",
        cli=SENDS_INPUT, manifest=SENDS_INPUT, swift=SENDS_INPUT, python=SENDS_INPUT,
    ),
]

#: What a retry can change, beside the commands and the files. Nodes check the ranges in this order.
RETRY_OPTIONS = [
    Retry("memory", 1, is_removable=True, range=(0, 2**50), refusal="the memory limit is out of range",
          update="Memory that the leaves of later attempts reserve, and may use."),
    Retry("cpus", 2, is_removable=True, refusal="a shard has 0.01 to 1024 cores"),
    Retry("gpus", 9, is_removable=True, refusal="a shard has at most 64 GPUs", http_range=(0, 64)),
    Retry("retries", 5, help="Attempts after the first.", refusal="a shard has 0 to 100 retries", update="Attempts after the first."),
    Retry("shardTimeout", 3, is_removable=True, range=(0, ANY_TIME[1]), refusal="a time limit is out of range",
          update="Longest time of one attempt, which for running ones can only rise."),
    Retry(
        "deadline", 4, help="Longest time of this run.", is_removable=True, range=(0, ANY_TIME[1]),
        refusal="a time limit is out of range",
    ),
    Retry("env", 6, help="Variables beside those of the job.", cli_form="NAME=VALUE, or NAME to pass on yours", adds=True),
    Retry("setup", 7, help="Another command that prepares each leaf's directory.", is_removable=True),
    Retry("failFast", 8, help="Whether to stop at the first shard that fails for good."),
    Retry("on", 10, help="Tags that the leaves' nodes must have, instead of those of the job.", cli_form="KEY=VALUE"),
    Retry("copyFiles", 11, help="Whether each leaf gets a plain copy of the shipped files, however large."),
    Retry("minSuccess", 12, help="The share of shards that must succeed, 0 to 1. If enough have, no shard runs.",
          refusal="the share of shards that must succeed is 0 to 1", update="The share of shards that must succeed, 0 to 1."),
]

#: What `gather update` can change in a running job, beside the number of shards that run at once.
UPDATE_OPTIONS = [replace(retry, help=retry.update) for retry in RETRY_OPTIONS if retry.update]

#: The sections of `coterie scatter --help`, in their order.
HEADINGS = [
    Heading("Input", ("input", "fromJob", "decompress", "csv", "header", "recordStart", "recordLines", "nulTerminated")),
    Heading(
        "Sharders", ("lines", "bytes", "shards", "args", "shardFiles", "rows", "fileColumns", "each", "index", "grid"),
        "A sharder says how the work is divided into shards. Without one, the input is cut between records, into at least 64 shards if it has "
        "enough. Give at most one, except that --grid can be added to --files or --rows: each file or row then runs once for each combination.",
    ),
    Heading(
        "Program",
        (
            "leaf", "--to", "strict", "workdir", "files", "fileFrom", "copyFiles", "here", "setup", "cacheSetup", "env", "shell", "image",
            "template", "streamLeaf", "tagged", "frames",
        ),
    ),
    Heading(
        "Results",
        ("merge", "mergeFiles", "outputHeader", "unordered", "inPlace", "out", "summary", "cache", "refresh", "keep", "intermediate", "copies"),
    ),
    Heading("Failures", ("retries", "checkpoint", "okExit", "failFast", "minSuccess", "shardTimeout", "deadline", "hedge", "propagate")),
    Heading("Resources", ("parallel", "cpus", "memory", "gpus", "on")),
    Heading("Job", ("name", "detach", "--dry-run", "after")),
]

#: The properties of `ScatterGatherSpec` that are not a copy of one option.
OTHER_FIELDS = [
    Field(None, "name", "String", '""', "The job's id."),
    Field(4, "sharder", "Sharder", "Sharder.arguments", "How the input is split into shards."),
    Field(16, "sharesSlots", "Bool", help="Use every core of every node, and share them with other jobs, instead of running `parallel` leaves."),
    Field(24, "shardsAreFiles", "Bool", help="Each shard is a file: its path, a zero byte, and its content. The sharder is `arguments`."),
    Field(None, "hasExplicitKeep", "Bool", help="The submitter has given `keep`, perhaps with its default value."),
    Field(None, "hasExplicitStrict", "Bool", help="The submitter has given `strict`, so the cluster's level does not decide it."),
    Field(None, "resources", "ResourceAmounts", "ResourceAmounts()", "What one leaf may use. Zero means no limit."),
    Field(None, "files", "[String: [UInt8]]", help="Files for the working directory of the leaves: relative path to content."),
    Field(None, "input", "[UInt8]?", help="Input that a manifest or a request contains. Nil if a client streams the input, or if there is none."),
]

#: The parameters of the released initializer of the Swift client's `ScatterOptions`, and its properties that are not optional.
SWIFT_INITIALIZER = ("name", "merge", "setup", "env", "workdir", "files", "image", "parallel", "retries")
SWIFT_DEFAULTS = ("retries", "minSuccess")

#: With a stream leaf, every client that has a default takes one line for each shard.
DEFAULT_SHARDERS = {
    CLI: DefaultSharder("4 to 8 shards for each slot and at least 64, of at most 16 MiB"),
    MANIFEST: DefaultSharder("refused", "refused"),
    HTTP: DefaultSharder(("lines", 1), ("index", 1)),
    SWIFT: DefaultSharder("part of `over:`", "part of `over:`"),
    PYTHON: DefaultSharder(("shards", 1), ("index", 1)),
}

# A client that accepted such a job in a release tolerates it without `strict`.
RULES = [
    Rule("", "sharders.count > 1", "more than one sharder is given: \\(names(sharders))", "give only one of \\(names(JobOptions.allSharders))"),
    Rule("", "sharders.isEmpty", "no sharder is given", "give one of \\(names(JobOptions.allSharders))", clients=(MANIFEST,)),
    Rule("", "recordKinds.count > 1", "more than one kind of record is given: \\(names(recordKinds))", "give only one"),
    Rule("leaf", 'leaf == ""', "is an empty command"),
    Rule("merge", 'merge == ""', "is an empty command"),
    Rule("setup", 'setup == ""', "is an empty command", tolerates=(MANIFEST,)),
    Rule("leaf", "JobOptions.isBlank(leaf)", "is an empty command", tolerates=(CLI, HTTP, SWIFT)),
    Rule("merge", "JobOptions.isBlank(merge)", "is an empty command", tolerates=(CLI, HTTP, SWIFT)),
    Rule("shell", 'shell == "" || shell?.utf8.contains(0) == true', "needs the name of a program"),
    Rule("hedge", "case .after(let time) = hedge, time <= .zero", "must be positive", clients=(SWIFT,)),
    Rule("recordStart", 'recordStart == ""', "needs a prefix"),
    Rule("unordered", "unordered && merge != nil", "does not go with {merge}, which gets results in shard order"),
    Rule("mergeFiles", "mergeFiles && merge == nil", "needs {merge}"),
    Rule("cacheSetup", "cacheSetup && setup == nil", "needs {setup}"),
    Rule("refresh", "refresh && !cache", "needs {cache}"),
    Rule("fromFiles", "!fromFiles.isEmpty && fromJob == nil", "needs {fromJob}"),
    Rule("fromJob", 'fromJob == ""', "needs the id of a job"),
    Rule("fileFrom", 'fileFrom.contains("")', "needs the id of a job"),
    Rule("each", 'each.contains("")', "needs the id of a job"),
    Rule("after", 'after.contains("")', "needs the id of a job"),
    Rule("each", "!each.isEmpty && !grid.isEmpty", "does not go with {grid}", "give the grid to the first job, whose variables this one gets"),
    Rule("fromJob", "fromJob != nil && hasInput", "does not go with {input}", "give only one"),
    Rule(
        "fromJob", "fromJob != nil && !takesRecords && fromFiles.isEmpty", "does not go with \\(names(sharders))",
        "to give every shard that job's files, use {fileFrom}",
    ),
    Rule("here", "here != nil && !(fromFiles + fileFrom + each).isEmpty", "ships nothing, so it cannot take the files of another job"),
    Rule("checkpoint", "checkpoint.map(ScatterGatherSpec.isCheckpointPath) == false", "needs a relative path inside the shard's directory, without . or .."),
    Rule("checkpoint", "checkpoint != nil && hedge ?? .off != .off", "does not go with {hedge}, because two attempts would replace each other's file"),
    Rule(
        "checkpoint", "checkpoint != nil && here != nil", "does not go with {here}, where all shards have one directory",
        "let each shard keep a file of its own there, which every node sees",
    ),
    Rule("checkpoint", "checkpoint != nil && streamLeaf", "does not go with {streamLeaf}, whose one program answers many shards"),
    Rule("inPlace", "inPlace && here != nil", "does not go with {here}, where shards work on the directory itself", "give only one"),
    Rule("inPlace", "inPlace && streamLeaf", "does not go with {streamLeaf}, which cannot return files"),
    Rule("inPlace", "inPlace && strict == false", "needs a strict job, in which every shard starts from the same files"),
    Rule("frames", "frames && !streamLeaf", "needs {streamLeaf}"),
    Rule("tagged", "tagged && !streamLeaf", "needs {streamLeaf}"),
    Rule("tagged", "tagged && frames", "does not go with {frames}", "give only one"),
    Rule("streamLeaf", "streamLeaf && (hasFileShards || hasRows || !grid.isEmpty)", "does not go with \\(names(sharders))", "list the work as lines of input"),
    Rule("fileColumns", "!fileColumns.isEmpty && !hasRows", "needs {rows}"),
    Rule("fileColumns", "!fileColumns.isEmpty && !open", "needs {open}", "send a tar archive as the input", clients=(HTTP,)),
    Rule("rows", "hasRows && !open && !hasInput", "needs {input}, or {open}", clients=(HTTP,)),
    Rule("input", "hasInput && !takesRecords && !(hasRows && client == .http)", "does not go with \\(names(sharders)), which takes no input"),
    Rule("", "hasRecordFormat && !takesRecords", "options for records have no effect with \\(names(sharders))", tolerates=(HTTP,)),
    Rule(
        "", "headerLines > 0 && (args || streamLeaf && !frames)", "a header cannot precede an argument or a line of a stream leaf",
        "remove it with: tail -n +2",
    ),
    Rule("image", "image.map({ ImageReference($0) == nil }) == true", "is not the name of an image", tolerates=(CLI, MANIFEST, SWIFT)),
    Rule("env", "!invalidVariables.isEmpty", "has an invalid name or a zero byte: \\(invalidVariables)", tolerates=(CLI, MANIFEST, SWIFT)),
    Rule("out", "hasOut && detach", "does not go with {detach}", "fetch the files later: coterie gather result ID --out DIR", clients=(CLI,)),
    Rule("here", "here.map(SharedDirectory.isValid) == false", "needs an absolute path of at most 1024 bytes, without line breaks"),
    Rule("here", "here != nil && image.map(ImageReference.isHost) == false", "does not go with {image}", "use the programs of the hosts"),
    Rule("here", "here != nil && (cache || cacheSetup)", "does not go with {cache} or {cacheSetup}, which cannot see changes in the directory"),
    Rule("here", "here != nil && !fileColumns.isEmpty", "ships nothing, so it does not go with {fileColumns}", "the cells are paths already"),
    Rule("here", "here != nil && hasShardFiles", "ships nothing, so it does not go with {shardFiles}", "list the paths for {args}"),
    Rule("here", "here != nil && (hasWorkdir || hasFiles)", "ships nothing, so it does not go with {workdir} or {files}", clients=(CLI,)),
    Rule("open", "open && (hasInput || hasFiles)", "does not go with {input} or {files}", "send them later", clients=(HTTP,)),
    Rule("", "!open && !hasInput && fromJob == nil && takesRecords && !sharders.isEmpty", "this sharder needs {input}, or {open}", clients=(HTTP,)),
    Rule("shardFiles", "hasShardFiles && !open", "needs {open}", "send a tar archive as the input", clients=(HTTP,)),
    # Options without an effect.
    Rule(
        "okExit", "streamLeaf && strict == false && okExit.contains(where: { $0 != 0 })",
        "has no effect on a stream leaf of a job that is not strict, whose exit code does not count", warns=True,
    ),
    Rule("minSuccess", "failFast && minSuccess ?? 1 < 1", "does not allow a failure with {failFast}, which stops at the first", warns=True),
    Rule("shardTimeout", "shardTimeout ?? .zero > deadline ?? shardTimeout ?? .zero", "has no effect, because it is longer than {deadline}", warns=True),
    Rule("env", "!gridVariables.isEmpty", "has no effect on the variables that {grid} sets: \\(gridVariables)", warns=True),
    Rule("decompress", "decompress == true && hasRows", "has no effect on {rows}", "leave it out, and decompress the files in the leaf", tolerates=ALL),
    Rule(
        "cache", "cache && after.contains(where: { $0 != fromJob && !(each + fileFrom).contains($0) })",
        "reuses results whatever the job of {after} has done, because that job is no part of the key",
        "leave out {cache} here, or take a file from that job with {fileFrom}", warns=True,
    ),
    Rule("cache", "cache && shards ?? 1 > 1", "reuses little with {shards}, whose cuts all move when the input grows", "use {lines}", warns=True),
    Rule("decompress", "decompress == true && hasFileShards", "has no effect on {shardFiles}", 'leave it out, and decompress "$1" in the leaf', tolerates=ALL),
    Rule("decompress", "decompress == true && !takesRecords && !hasFileShards && !hasRows", "has no effect, because the job has no input", warns=True),
    Rule("", "args && (decompress == true || hasRecordFormat)", "options for input have no effect on {args}", tolerates=ALL, clients=(SWIFT,)),
    Rule("summary", "hasSummary && detach", "has no effect with {detach}", "give it to: coterie gather attach ID", warns=True, clients=(CLI,)),
    Rule("propagate", "propagate && detach", "has no effect with {detach}", "give it to: coterie gather attach ID", warns=True, clients=(CLI,)),
    Rule("out", "hasOut && streamLeaf && merge == nil", "has no effect, because a stream leaf cannot return files", warns=True, clients=(CLI,)),
]

BY_NAME = {option.name: option for option in OPTIONS}
