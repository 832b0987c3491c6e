// What `coterie scatter -h` prints: the options that most jobs need, on one screen.

extension ScatterCommand {
    package static let shortHelp: String = #"""
        Run a command on each part of the input across the cluster, and return the results.

        USAGE: coterie scatter --leaf <command> [<options>]

        A FIRST JOB:
          coterie scatter --files 'logs/*.log' --leaf 'gzip -k "$1"' --in-place --cache

          --files <pattern>     Input: each matching file, passed as $1.
          --leaf <command>      Command: the shell line to run for each.
          --in-place            Result: new and changed files come back beside the input.
          --cache               Cache: a rerun computes only what has changed.

        OTHER INPUT (each part is a shard; by default, standard input is cut between lines):
          --rows <file>         One for each row of a CSV sheet, with its columns as variables.
          --index <number>      This many, without input; 1 runs the command once.
          --each <job>          One for each shard of that job, with its files and output.
          --workdir <dir>       Ship this project as the working directory of all shards.

        OTHER RESULTS (what shards print comes in input order):
          --merge <command>     Pass all results through this command.
          --out <dir>           Fetch the files that shards write into $COTERIE_OUT.
          --detach              Print the job's id, and do not wait.
          --intermediate        These results may go once the later stages have succeeded.

        A PIPELINE OF TWO STAGES:
          sorted=$(coterie scatter --detach --intermediate --cache \
            --files '*.txt' --leaf 'sort "$1" > "$COTERIE_OUT/$1"')
          coterie scatter --cache --each "$sorted" --leaf 'uniq -c "$1"'

        All options: coterie scatter --help
        """#
}
