"""Generates leaf and merge commands. Each function fills them into a job that has its input and sharder."""

import shlex

import inputs
import shell_steps

#: These treat each line alone, so their output is the same wherever the input is cut.
LINE_FILTERS = ["cat", "tr a-z A-Z", "sed 's/a/<&>/g'", "cut -b 2-9", "awk '{ print length($0) \":\" $0 }'", "awk 'length($0) % 2'"]
SHARD_FILTERS = ["cksum", "wc -c", "sort", "head -n 1", "tac", 'echo "[$COTERIE_SHARD]"; cat', "od -An -tx1 | tail -n 2", "printf x"]
SUM = "awk '{ s += $1 } END { print s + 0 }'"
#: The serial run passes this.
HANG = '[ -z "$COTERIE_NODE" ] || { echo partial; sleep 1000; }'
#: What a strict job resets after each shard. A run with `--like-ssh` replaces the home, which is a real one there.
RESET_PLACES = ['"$HOME"', '"${TMPDIR:-/tmp}"']
LIST_TEXTS = "find . -type f -exec cksum {} + | sort"
LIST_FILES = f"find . -type f -printf '%p %m %Ts\\n' -o -type l -printf '%p -> %l\\n' | sort; {LIST_TEXTS}"


def for_records(rng, job):
    if job.has_exact_cuts and rng.random() < 0.5:
        job.leaf = rng.choice(SHARD_FILTERS)
    elif job.input.format == "nul":
        job.leaf = rng.choice(["cat", "sed -z 's/^/>/'", "xargs -0r printf '<%s>\\n'"])
    elif job.input.format == "lines:4":
        job.leaf = rng.choice(["paste - - - -", "awk 'NR % 4 == 2'"])
    elif job.input.format != "lines":
        job.leaf = f"awk 'index($0, \"{job.input.format[6:]}\") == 1 {{ name = $0; next }} {{ print name, $0 }}'"
    elif (draw := rng.random()) < 0.15:
        job.leaf, job.options["okExit"] = f"grep -aF -e {shlex.quote(inputs.word(rng))}", [0, 1]
    elif draw < 0.3:
        job.leaf, job.options["merge"] = rng.choice([("wc -l", SUM), ("wc -c", SUM), ("sort", "sort")])
    else:
        job.leaf = " | ".join(rng.sample(LINE_FILTERS, rng.randint(1, 2)))


def for_table(rng, job, columns):
    """The results have the `same` header as the input, `fewer` of its columns, `new` ones, or `none`."""
    source = job.input
    lines, delimiter = len(source.header), source.delimiter
    name = source.header[-1].decode("latin-1" if source.encoding == "latin-1" else "utf-8").split(delimiter)[1]
    awk = f"awk -F '{delimiter}' -v OFS='{delimiter}'"
    job.result_header, job.has_new_columns = {"same": lines, "none": 0}.get(columns, 1), columns == "new"
    if source.is_quoted:
        job.leaf = csv_program(delimiter, {
            "same": "w.writerows([h] + [r for r in rows if r[0][-1] != '3'])",
            "fewer": "w.writerows(r[:0:-1] for r in [h] + rows)",
            "new": "w.writerows([h + ['size']] + [r + [len(r[2])] for r in rows])",
            "none": f"[print(str(dict(zip(h[1:], r[1:{rng.choice([2, 2, 9])}]))).replace(chr(39), chr(34))) for r in rows]",
        }[columns])
    elif columns == "same":
        job.leaf = rng.choice(["cat", f"{awk} 'NR <= {lines} || $1 % 3'", f"sed '1,{lines}!s/a/A/'", f"{awk} 'NR <= {lines} || $2 == \"DE\"'"])
    elif columns == "fewer":
        job.leaf = f"tail -n +{lines} | " + rng.choice([f"cut -d '{delimiter}' -f {rng.choice(['2', '1,2', '2-'])}", f"{awk} '{{ print $2, $1 }}'"])
    elif columns == "new":
        job.leaf, job.result_header = rng.choice([
            (f"{awk} 'NR == {lines} {{ print $1, $2, \"twice\" }} NR > {lines} {{ print $1, $2, 2 * $1 }}'", 1),
            (f"{awk} 'NR == 1 {{ print \"size\" }} NR > {lines} {{ print length($0) }}'", 1),
            ("echo '##filtered=yes'; cat", lines + 1),
        ])
    else:
        # Other formats often name a column in every record.
        value = rng.choice(["$1", "$2", "$2", "$2"])
        formats = [f'"{{\\"{name}\\": \\"" {value} "\\"}}"', f'"{name}", {value}', rng.choice([value, "$0"])]
        job.leaf = f"{awk} 'NR > {lines} {{ print {rng.choice(formats)} }}'"
        if job.has_exact_cuts and rng.random() < 0.15:
            job.leaf = rng.choice(["wc -l", "cksum"])


def csv_program(delimiter, statement):
    streams = "[open(n, m, encoding='latin-1', newline='') for n, m in enumerate('rw')]"
    program = (
        f"import _csv; i, o = {streams}; h, *rows = _csv.reader(i, delimiter={delimiter!r}); "
        f"w = _csv.writer(o, delimiter={delimiter!r}); {statement}; o.flush()"
    )
    return f"python3 -IS -c {shlex.quote(program)}"


def for_parameters(rng, job):
    """For shards that have no standard input."""
    if job.has_folders:
        job.leaf = 'find "$1" -type f -printf "%p %m\\n" -exec cat {} ";" | sort; ls in'
    elif job.sharder == "rows":
        job.leaf = 'printf "<%s>" "$sample" "$note"; echo' + '; cat ${reads:+"$reads"} /dev/null; find . -type f' * ("fileColumns" in job.options)
    elif job.sharder == "files":
        job.leaf = 'cksum < "$1"' if job.has_absolute_paths else rng.choice(['cksum "./$1"', 'cat < "$1"', 'cksum "$1"'])
    elif job.sharder == "grid":
        job.leaf = "printf '<%s>' " + " ".join(f'"${name}"' for name in job.value) + "; echo"
    elif job.sharder == "args":
        job.leaf = rng.choice(["printf '<%s>\\n' \"$1\"", 'printf %s "$1" | cksum'])
    else:
        job.leaf = rng.choice(['echo "$COTERIE_SHARD of $COTERIE_SHARDS"', 'seq "$COTERIE_SHARD"'])
    if job.grid:
        job.leaf = "printf '<%s>' " + " ".join(f'"${name}"' for name in job.grid) + f"; {job.leaf}"


def add_output_files(rng, job):
    folder = rng.choice(['"$COTERIE_OUT"', '"$COTERIE_OUT/a b/ü"', '"$COTERIE_OUT/$COTERIE_SHARD"'])
    job.leaf = f'mkdir -p {folder}; : > {folder}/"empty$COTERIE_SHARD"; ({job.leaf}) | tee {folder}/"part$COTERIE_SHARD"'


def add_files_in_place(rng, job):
    """Each shard writes a file of its own into its directory, and perhaps one that all shards write alike."""
    folder = rng.choice([".", '"made/a b/ü"', '"made$COTERIE_SHARD"'])
    job.leaf = f'({job.leaf}) > "${{TMPDIR:-/tmp}}/result$COTERIE_SHARD"; mkdir -p {folder}; tee {folder}/"own$COTERIE_SHARD" < "${{TMPDIR:-/tmp}}/result$COTERIE_SHARD"'
    job.leaf += rng.choice(["", "; echo alike > common"])
    job.options["inPlace"] = True


def add_failure(rng, job):
    """Some shards fail after they have written output: always, or only in their first attempt."""
    condition = f"[ $((COTERIE_SHARD % 3)) = {rng.randrange(3)} ]"
    ending = rng.choice(["exit 65", "exit 3", "kill -9 $$"])
    job.options["retries"] = rng.choice([0, 1])
    if rng.random() < 0.4:
        condition, ending, job.options["retries"] = f'{condition} && [ "$COTERIE_ATTEMPT" = 1 ]', rng.choice(["exit 3", "kill -9 $$"]), 3
    elif rng.random() < 0.4:
        job.options["minSuccess"] = 0.6
    job.leaf = f'if {condition}; then echo partial; echo why >&2; {ending}; fi; {job.leaf}'


def add_fail_fast(rng, job):
    """The shards after the one that fails never end, so only the option ends the job."""
    last = rng.randint(0, 2)
    job.options |= {"failFast": True, "parallel": 1, "retries": 0}
    job.leaf = f'[ $COTERIE_SHARD != {last} ] || exit {rng.choice([3, 65])}; [ $COTERIE_SHARD -lt {last} ] || {HANG}; {job.leaf}'


def add_timeout(rng, job):
    """The first attempt of a shard never ends. On a loaded machine, other attempts can reach the limit too."""
    job.options |= {"shardTimeout": 1, "retries": 100}
    job.leaf = f'[ "$COTERIE_SHARD $COTERIE_ATTEMPT" != "{rng.randint(0, 1)} 1" ] || {HANG}; {job.leaf}'


def add_merge(rng, job):
    job.options["merge"] = rng.choice(["cat", "cksum", "sort", "cat -n", 'tee "$COTERIE_OUT/merged" | wc -l'])
    if not (job.input and job.input.header) and job.has_exact_cuts and rng.random() < 0.2:
        job.options |= {"merge": 'cd "$COTERIE_RESULTS" && ' + LIST_TEXTS, "mergeFiles": True}


def add_litter(rng, job):
    """Each shard looks for what earlier ones have left, and leaves more. Only a strict job promises that it finds nothing."""
    places = rng.sample(RESET_PLACES, rng.randint(1, 2))
    # The two may be one directory, so it looks into both first.
    steps = [f"ls {place}/litter-* 2>/dev/null || :; " for place in places] + [f"mkdir -p {place}/litter-$$/deep; " for place in places]
    job.leaf = "".join(steps) + job.leaf
    if "setup" not in job.options and not job.tree.entries and job.sharder not in ("files", "rows") and rng.random() < 0.6:
        job.options["setup"] = "mkdir state; echo 0 > state/count; export LEFT=by-setup"
        job.leaf = f'echo "$LEFT" $(cat state/*); rm {rng.choice(["state/count", "-r state"])}; {job.leaf}'


def add_sound_steps(rng, job):
    """Steps in which something ends with another code than 0, and nothing has failed."""
    steps = rng.sample(shell_steps.SOUND + shell_steps.SOUND_IN_BASH * job.is_strict, rng.randint(1, 3))
    job.leaf = "; ".join([*steps, job.leaf])
    if "merge" in job.options and rng.random() < 0.5:
        job.options["merge"] = f"{steps[0]}; {job.options['merge']}"
    if "setup" in job.options and rng.random() < 0.5:
        job.options["setup"] = f"{{ {steps[0]}; :; }} > /dev/null; {job.options['setup']}"


def add_hidden_failure(rng, job):
    """Some shards have a failure that only a strict job notices."""
    failure = rng.choice([one for one in shell_steps.FAILURES if job.is_strict or one.suits_lenient_job])
    job.options["retries"] = 0
    job.leaf = f"if [ $((COTERIE_SHARD % 3)) = {rng.choice([0, 0, 1, 2])} ]; then {failure.text}; fi; {job.leaf}"


def for_stream(rng, job):
    """Answers each line. With ids, it may also print lines that answer nothing."""
    job.leaf, job.options = "sed -u 's/^/> /'", {"streamLeaf": True}
    if rng.random() < 0.5:
        job.leaf = rng.choice(["sed -u 's/ / > /'", "echo Loading; sed -u -e 's/ / > /' -e '2~3i a stray line'"])
        job.options["tagged"] = True


def add_stray_line(rng, job):
    """Without ids, a line that answers nothing shifts all later answers. The program is slow to give the real one."""
    job.options.pop("tagged", None)
    pause = rng.choice(["", "sleep 0.2; "])
    job.leaf = f"stray=yes; while IFS= read -r line; do [ -z \"$stray\" ] || {{ echo Loading; stray=; }}; {pause}printf '%s\\n' \"$line\"; done"
    job.has_stray_line = True
