#!/usr/bin/env bash
# Plants known bugs, one at a time, and sees whether the simulator finds each: the mutation gate.
#   scripts/check mutants [--seeds N] [--only PATTERN,…] [--scratch DIR] [--build | --run | --check]
# Each file of testdata/mutants says in its first line what is wrong, perhaps in which worlds that shows (theme NAME, as in
# coterie-simulate --theme), then which text of which file is replaced by what. A text that is not there exactly once fails loudly. The work is done on a copy of the sources in --scratch (default .build/mutants);
# --check only sees whether all still apply, --build makes the programs, --run runs the seeds (default: both). Exit code 1 if a
# mutant survives N seeds (default 200) or the unchanged program does not.
set -euo pipefail
cd "$(dirname "$0")/../../.."
root=$PWD
seeds=200
batch=20
only='*'
scratch=$root/.build/mutants
build=1
run=1
while [ $# -gt 0 ]; do
    case "$1" in
    --seeds) seeds=$2; shift ;;
    --only) only=$2; shift ;;
    --scratch) scratch=$2; shift ;;
    --build) run= ;;
    --run) build= ;;
    --check) build=; run=; check=1 ;;
    -h | --help)
        sed -n '2,7p' "$0" | cut -c3-
        exit 0
        ;;
    *)
        echo "mutants: unknown argument $1" >&2
        exit 2
        ;;
    esac
    shift
done
mutants=()
IFS=, read -ra patterns <<<"$only"
for pattern in "${patterns[@]}"; do
    for file in testdata/mutants/$pattern.mutant; do
        [ -e "$file" ] || { echo "mutants: nothing is named $pattern" >&2; exit 2; }
        mutants+=("$(basename "$file" .mutant)")
    done
done

# plant FILE DIR: carries out the replacements below DIR; keeps what was there as *.unmutated.
plant() {
    perl -e '
        my ($mutant, $dir) = @ARGV;
        local $/;
        open(my $in, "<", $mutant) or die "$mutant: $!\n";
        my $text = <$in>;
        my $count = 0;
        while ($text =~ /^file (\S+)\n--- old\n(.*?)\n--- new\n(.*?)\n?--- end$/msg) {
            my ($file, $old, $new) = ("$dir/$1", $2, $3);
            open(my $f, "<", $file) or die "$mutant: $file: $!\n";
            my $source = <$f>;
            close $f;
            my $at = index($source, $old);
            die "$mutant: the text to replace is not in $1:\n$old\n" if $at < 0;
            die "$mutant: the text to replace is in $1 more than once:\n$old\n" if index($source, $old, $at + 1) >= 0;
            unless (-e "$file.unmutated") {
                open(my $b, ">", "$file.unmutated") or die "$!\n";
                print $b $source;
            }
            substr($source, $at, length $old) = $new;
            open($f, ">", $file) or die "$file: $!\n";
            print $f $source;
            close $f or die "$file: $!\n";
            $count++;
        }
        die "$mutant: it replaces nothing\n" unless $count;
    ' "$1" "$2"
}
restore() { find "$1/Sources" -name '*.unmutated' | while read -r kept; do
    mv "$kept" "${kept%.unmutated}"
    # Newer than the program that was made of the mutant.
    touch "${kept%.unmutated}"
done; }

if [ -n "${check:-}" ]; then
    copy=$(mktemp -d)
    trap 'rm -rf "$copy"' EXIT
    cp -r Sources "$copy/Sources"
    for mutant in "${mutants[@]}"; do
        plant "testdata/mutants/$mutant.mutant" "$copy"
        restore "$copy"
    done
    echo "${#mutants[@]} mutants apply"
    exit 0
fi

mkdir -p "$scratch/tree" "$scratch/bin"
if [ -n "$build" ]; then
    # A tree of its own, so that nothing here is touched; times are kept, so that only what changed is built again.
    restore_all() { if [ -d "$scratch/tree/Sources" ]; then restore "$scratch/tree"; fi; }
    restore_all
    trap restore_all EXIT
    rm -rf "$scratch/tree/Sources" "$scratch/tree/Tests" "$scratch/tree/Examples"
    tar c --exclude='*.unmutated' Package.swift $(ls Package.resolved 2>/dev/null || true) Sources Tests Examples | tar x -C "$scratch/tree"
    # What was built of a mutant the last time is older than that.
    sed -n "s/^file //p" testdata/mutants/*.mutant | sort -u | (cd "$scratch/tree" && xargs touch)
    make_program() {
        (cd "$scratch/tree" && swift build -Xswiftc -O --product coterie-simulate) >"$scratch/bin/$1.log" 2>&1 || return 1
        cp "$scratch/tree/.build/debug/coterie-simulate" "$scratch/bin/$1"
    }
    rm -f "$scratch/bin/unchanged"
    make_program unchanged || { tail -20 "$scratch/bin/unchanged.log" >&2; exit 1; }
    for mutant in "${mutants[@]}"; do
        rm -f "$scratch/bin/$mutant"
        plant "testdata/mutants/$mutant.mutant" "$scratch/tree"
        make_program "$mutant" || {
            echo "mutants: $mutant does not build" >&2
            grep error: "$scratch/bin/$mutant.log" >&2
        }
        restore "$scratch/tree"
        if [ -e "$scratch/bin/$mutant" ]; then echo "built $mutant" >&2; fi
    done
fi

[ -n "$run" ] || exit 0
status=0
printf '| %-36s | %6s | %s\n' mutant seeds "found by"
printf '|%s|%s|%s\n' -------------------------------------- -------: ---
theme_of() { sed -n 's/^theme //p' "testdata/mutants/$1.mutant"; }
# The unchanged program must pass in all worlds in which a mutant is looked for.
rows=(unchanged)
for theme in $(for mutant in "${mutants[@]}"; do theme_of "$mutant"; done | sort -u); do rows+=("unchanged/$theme"); done
for row in "${rows[@]}" "${mutants[@]}"; do
    mutant=${row%/*}
    if [ "$mutant" = "$row" ] && [ "$row" != unchanged ]; then theme=$(theme_of "$row"); else theme=${row#unchanged}; fi
    theme=${theme#/}
    output=$scratch/bin/$mutant-$theme.out
    if [ ! -x "$scratch/bin/$mutant" ]; then
        printf '| %-36s | %6s | %s\n' "$mutant" - "NOT BUILT"
        status=1
        continue
    fi
    code=0
    : >"$output"
    # The deadline is for a few seeds at a time. Otherwise a slow theme would look like a hang, and a surviving mutant as if it were found.
    for ((first = 0; first < seeds && code == 0; first += batch)); do
        timeout 600 "$scratch/bin/$mutant" --verbose --from "$first" --seeds "$((seeds - first < batch ? seeds - first : batch))" \
            ${theme:+--theme "$theme"} >>"$output" 2>&1 || code=$?
    done
    ran=$(grep -c '^seed [0-9]*$' "$output" || true)
    why=$(grep -m1 '^SEED=.* (at [0-9]' "$output" | sed -e 's/^SEED=[0-9]*: //' -e 's/ (at [0-9].*//' -e 's/|/ /g' | cut -c1-110) || true
    if [ -z "$why" ] && [ "$code" -ne 0 ]; then why="stops: $([ "$code" -eq 124 ] && echo "does not end" || grep -m1 -o 'Fatal error: .*' "$output" | cut -c1-90 || echo "code $code")"; fi
    if [ "$code" -eq 0 ]; then
        ran=-
        if [ "$mutant" = unchanged ]; then why="nothing, as it should be"; else
            why="SURVIVES $seeds seeds"
            status=1
        fi
    elif [ "$mutant" = unchanged ]; then
        status=1
    fi
    printf '| %-36s | %6s | %s\n' "$row" "$ran" "$why"
done
exit $status
