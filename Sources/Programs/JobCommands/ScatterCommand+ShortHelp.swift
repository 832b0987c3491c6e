// What `coterie scatter -h` prints: the options that most jobs need, on one screen.

extension ScatterCommand {
    package static let shortHelp: String = #"""
        Run a command on many shards across the cluster, and print the results in order.

        USAGE: coterie scatter --leaf <command> [<options>]

        SHARDS (by default, standard input is cut between lines):
          --files <pattern>     One for each matching file, passed as $1.
          --rows <file>         One for each row of a CSV sheet, with its columns as variables.
          --index <number>      This many, without input; 1 runs the command once.
          --each <job>          One for each shard of that job, with its files and output.

        PROGRAM:
          --leaf <command>      The shell command for one shard.
          --workdir <dir>       Ship this project as the working directory.

        RESULTS:
          --merge <command>     Pass all results through this command.
          --in-place            Bring back what shards create or change, beside their inputs.
          --out <dir>           Fetch the files that shards write into $COTERIE_OUT.
          --cache               Reuse the results of shards that have run before.
          --detach              Print the job's id, and do not wait.
          --intermediate        These results may go once the later stages have succeeded.

        A PIPELINE OF TWO STAGES:
          sorted=$(coterie scatter --detach --intermediate --cache \
            --files '*.txt' --leaf 'sort "$1" > "$COTERIE_OUT/$1"')
          coterie scatter --cache --each "$sorted" --leaf 'uniq -c "$1"'

        All options: coterie scatter --help
        """#
}
