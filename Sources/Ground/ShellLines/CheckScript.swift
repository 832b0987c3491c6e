// The script that checks a line under bash. Its traps only watch: they set no option that changes an exit code, so a sound
// line prints the same and takes the same branches as without them. docs/reference/shell.md has the rules.
//
// bash reports each command before it runs (DEBUG), and each failure that nothing tests (ERR). A failure is judged before
// the next command, because that may read `$?`. The findings go to descriptor 119, as ``ShellFailure`` reads them.
//
// The script must work under the line's own `set -eu`, `set -a` and `IFS`, and keep `$_` and `BASH_REMATCH`. So its
// variables are arrays, which are never exported, each trap passes `$_` on, and nothing uses `=~`. Inside a trap, `return`
// without a number gives the line's last exit code.

enum CheckScript {
    /// What every line needs. It runs after the definitions that ``ShellLine`` makes from ``CommandFacts``.
    static let start: String = withoutComments(
        #"""
        exec 119>&3 3>&-
        __coterie_rest=("$COTERIE_CHECKS_REST")
        unset COTERIE_CHECKS COTERIE_CHECKS_REST
        # plain: commands that need no second look. ran: the line's last commands. due: the next command needs a look.
        declare -A __coterie_plain __coterie_jobs
        declare -a __coterie_ran=("a command") __coterie_count=0 __coterie_shell=$$ __coterie_due= __coterie_marks= \
            __coterie_failed= __coterie_foreign= __coterie_after= __coterie_stages=() __coterie_shapes=()

        # Arguments: $? and $#, then PIPESTATUS, then $_.
        __coterie_before() {
            if [[ $#$__coterie_due == 4 && ${__coterie_plain[$BASHPID${FUNCNAME[1]-}$BASH_COMMAND]-} ]]; then
                __coterie_ran[++__coterie_count & 15]=$BASH_COMMAND __coterie_marks=${__coterie_plain[$BASHPID${FUNCNAME[1]-}$BASH_COMMAND]}
            elif [[ ${FUNCNAME[1]-} != __coterie_* ]]; then
                __coterie_examine "$1" "$2" "${FUNCNAME[1]-}" "${@:3:$#-3}"
            fi
        }

        # Sets __marks, __needs and __key for a command. A command that is not in the line's text has the mark "?".
        __coterie_look_up() {
            __key=${1:0:4096}
            __key=${__key%%<<*}
            __key=${__key//[0-9][<>]}
            __key=k${__key//[$' \t\n\\<>&|;']}
            __marks=${__coterie_facts[$__key]-?}
            __needs=${__marks#*:} __marks=${__marks%%:*}
            [[ $1 != @(\[\[|\(\()* ]] || __marks+=a
            [[ $__marks != \? || $1 != +([[:word:]])=?(\")\$\(*\)?(\") ]] || __marks+==
        }

        __coterie_examine() {
            local __key __marks __needs __last=${__coterie_ran[__coterie_count & 15]}
            [[ -z $__coterie_after || $BASHPID != "$__coterie_shell" && -z $3 && $__coterie_after != watch ]] ||
                __coterie_slow follow_up
            # Inside a trap, and on entering a function, bash reports the last command again. It also reports a subshell
            # that has failed, and at the end of a substitution the command around it.
            [[ $BASH_COMMAND != "$__coterie_foreign" && $BASH_COMMAND != @(\([^\(]*|eval\ ?\$COTERIE_CHECKS?) ]] || return 0
            [[ $BASH_COMMAND != "${__coterie_parent[2]-}" || $BASH_COMMAND != *[\(\`]* ]] || return 0
            # Before bash 5.1, the commands of a trap count as new ones.
            [[ $BASH_COMMAND != @(*__coterie_*|*\$__status*|:\ ?\$_?|builtin\ wait\ *) ]] || return 0
            __coterie_look_up "$BASH_COMMAND"
            if [[ $3 && $__coterie_functions != *" $3 "* || $__marks == \?* && $__last == eval\ * ]]; then
                # Sourced files, eval and inherited functions count by their final status alone.
                __coterie_foreign=$BASH_COMMAND __coterie_failed= __coterie_due=1
                [[ $BASH_COMMAND != trap\ * ]] || __coterie_slow prepare
                return 0
            fi
            if [[ $BASH_COMMAND == "$__last" && $BASHPID == "$__coterie_shell" && $__marks != *@(b|[pP]*c|c*[pP])* ]]; then return 0; fi
            if [[ $__coterie_marks != *[pP]* || $__marks != *c* ]]; then
                if [[ $__coterie_failed || $1 != 0 && $__coterie_marks == *n* || $# -gt 4 && ${*:4:$#-4} == *[1-9]* ||
                    $__last == *=*[\(\`]* && -s /dev/fd/119 ]]; then
                    __coterie_slow review "$1" "${@:4}"
                fi
                __coterie_stages=() __coterie_shapes=()
            elif [[ $BASH_COMMAND == "$__last" && $# -gt 4 && $1 != 0 ]]; then
                return 0
            fi
            if [[ $BASHPID != "$__coterie_shell" ]]; then
                __coterie_parent=("$__coterie_shell" "$__coterie_count" "$__last" "$BASH_COMMAND")
                __coterie_ancestors+=("$__coterie_shell")
                __coterie_shell=$BASHPID __coterie_jobs=() __coterie_exit= __coterie_after=
                trap "$__coterie_end_trap" EXIT
            fi
            __coterie_ran[++__coterie_count & 15]=$BASH_COMMAND __coterie_marks=$__marks- __coterie_foreign=
            __coterie_due=$__coterie_failed
            while [[ $__needs == *\ * ]]; do
                case ${__needs%% *} in
                [1-9]*) [[ $3 || ${__needs%% *} -le $2 ]] ;;
                *) [[ -v ${__needs%% *} ]] ;;
                esac || __coterie_slow lacks "${__needs%% *}"
                __needs=${__needs#* }
            done
            if [[ $__marks == *[pPcC]* ]]; then
                __coterie_stages+=("$BASH_COMMAND") __coterie_shapes+=("$__marks") __coterie_due=1
            fi
            if [[ $__marks == *[wb]* || $BASH_COMMAND == @(trap|exit|return|kill|pkill|killall)\ * ]]; then
                __coterie_slow prepare
            elif [[ $__marks == *n* || $BASH_COMMAND == @(eval\ *|*=*[\(\`]*) && $BASH_COMMAND != *=\$\(\(*\)\) ]]; then
                __coterie_due=1
            elif [[ $__marks != *[pPcC]* ]]; then
                __coterie_plain[$BASHPID$3$BASH_COMMAND]=$__marks-
            fi
        }

        __coterie_error() {
            __coterie_failed=("$1" "${__coterie_ran[__coterie_count & 15]}" "$__coterie_marks" "$2") __coterie_due=1
            [[ $BASHPID == "$$" || $BASHPID != "$__coterie_shell" || $__coterie_foreign ]] || __coterie_slow tell_parent
        }

        __coterie_end() {
            trap - DEBUG ERR RETURN
            [[ $BASHPID == "$__coterie_shell" ]] || return "$1"
            if [[ $__coterie_failed$__coterie_after$__coterie_loops${__coterie_jobs[*]-} || ${*:1:$#-1} == *[1-9]* || -s /dev/fd/119 ]]; then
                __coterie_slow conclude "${@:1:$#-1}"
            fi
            return "$1"
        }

        # Reading the other functions takes longer than most lines, so it waits until one is needed.
        __coterie_slow() {
            local __options=$-
            set +a
            eval "$__coterie_rest"
            [[ $__options != *a* ]] || set -a
            __coterie_slow "$@"
        }

        __coterie_trap() {
            __trap=("$1 \"\$_\" && : \"\$_\"")
            [[ -z $__coterie_line_traces ]] || __trap="{ $__trap; } 2>/dev/null"
        }
        __coterie_trap '__coterie_end $? "${PIPESTATUS[@]}"'; __coterie_end_trap=("$__trap"); trap "$__trap" EXIT
        __coterie_trap '__coterie_error $? "$BASH_COMMAND"'; trap "$__trap" ERR
        if [[ $__coterie_functions != " " ]]; then
            __coterie_trap '__coterie_slow leave "$BASH_COMMAND" "${PIPESTATUS[@]}"'; trap "$__trap" RETURN
        fi
        __coterie_trap '__coterie_before $? $# "${PIPESTATUS[@]}"'
        set -ET
        trap "$__trap" DEBUG
        """#)

    /// What only failures, background jobs, watched stages and the line's own traps need.
    static let rest: String = withoutComments(
        #"""
        __coterie_slow() { "__coterie_$@"; return 0; }

        # Arguments: kind, exit code, text.
        __coterie_note() { printf '%s\0' "$1 $2 ${3:0:300}" >&119 2>/dev/null; }

        # Ends the line. SIGPIPE stops the shells above this one at once and silently, and they still run their traps.
        __coterie_fail() {
            trap - DEBUG ERR RETURN
            __coterie_note "${3-failed}" "$1" "$2"
            __coterie_is_over=(1)
            [[ $BASHPID == "$$" ]] || kill -PIPE ${__coterie_ancestors[@]+"${__coterie_ancestors[@]}"} "$__coterie_shell" 2>/dev/null
            exit "$1"
        }

        # Whether standard output is a pipe without a reader, which counts as readable.
        __coterie_reader_has_left() { [[ -p /dev/fd/1 ]] && read -t 0 -u 1; }

        # Sets __name to the failure that a subshell has noted with exit code $1, since this shell's command number $2.
        # $3 is "sure" for only those that nothing can have tested.
        __coterie_find_note() {
            local __kind __code __text __found=1
            [[ -s /dev/fd/119 ]] || return 1
            while IFS=' ' read -rd '' __kind __code __text; do
                if [[ $__kind == "$__coterie_shell":${3-}* && ${__kind##*:} -ge $2 && $__code == $1 ]]; then
                    __name=$__text __status=$__code __found=0
                fi
            done </dev/fd/119
            return $__found
        }

        # Whether exit code $1 of a command with the marks $2 is no failure. An early stage has a reader of its own.
        __coterie_excuses() {
            [[ $1 == @(0|141|-1) || $2 == *t* || $1 == 1 && $2 == *a* || ${__coterie_has_killed-} && $1 == @(129|130|137|143) ]] ||
                { [[ $BASHPID != "$$" && ${3-} != early ]] && __coterie_reader_has_left; }
        }

        # Sets __name and __status if the last failure counts.
        __coterie_counts() {
            [[ $__coterie_failed ]] || return 1
            local __shape=${__coterie_failed[2]}
            __name=${__coterie_failed[1]} __status=$__coterie_failed
            if [[ ${__coterie_failed[3]} == \([^\(]* && -z $__coterie_foreign ]]; then
                __name=${__coterie_failed[3]} __shape=P
            elif [[ $__shape == *=* && $__name != *'$(<'* ]]; then
                __shape+=P
            fi
            __coterie_excuses "$__status" "$__shape" && return 1
            # Only a subshell knows whether its exit code 1 is an answer.
            __coterie_find_note "$__status" "$__coterie_count" || [[ $__status != 1 || $__shape != *P* ]]
        }

        # Judges the stages of the last pipeline, except its last one. Arguments: PIPESTATUS.
        __coterie_judge_stages() {
            local __index __place __names=() __shapes=() __simple=${#__coterie_stages[@]} __name __status __is_shifted=
            [[ $# -gt 1 ]] || return 0
            # The codes stay until a command has ended, so they may be those of a pipeline that has been judged.
            [[ $* != "${__coterie_judged-}" || $__simple != 0 && $BASHPID == "$__coterie_shell" ]] || return 0
            __coterie_judged=("$*")
            [[ $__coterie_marks != *[tb]* ]] || return 0
            # bash does not report a compound stage here. The simple stages after one are counted from the end.
            [[ ${__coterie_shapes[0]-} != *[cC]* || $__simple == "$#" ]] || __is_shifted=1
            for ((__index = 0; __index < __simple; __index++)); do
                __place=$((__is_shifted ? $# - __simple + __index : __index))
                ((__place < 0)) || __names[__place]=${__coterie_stages[__index]} __shapes[__place]=${__coterie_shapes[__index]}
                [[ ${__coterie_shapes[__index]} != *P* || $__simple == "$#" ]] || __is_shifted=1
            done
            for ((__index = 0; $# > 1; __index++)); do
                __name=${__names[__index]-stage $((__index + 1)) of a pipeline}
                if ! __coterie_excuses "$1" "${__shapes[__index]-}" early; then
                    if [[ ${__shapes[__index]-f} != *f* ]] || __coterie_find_note "$1" $((__coterie_count - __simple)) || [[ $1 != 1 ]]; then
                        __coterie_fail "$1" "$__name"
                    fi
                fi
                shift
            done
        }

        # Judges the last command before the next one runs. Arguments: $?, then PIPESTATUS.
        __coterie_review() {
            local __name __status __code=$1
            shift
            if [[ $BASH_COMMAND == *PIPESTATUS* ]]; then
                __coterie_judged=("$*") __coterie_failed=
                return
            fi
            # With the line's own pipefail, a test covers all stages.
            [[ -o pipefail && -z $__coterie_failed && $__code != 0 ]] || __coterie_judge_stages "$@"
            if [[ $BASH_COMMAND == @(*\$\?*|*\$\{\?*|exit|return) || $__coterie_foreign && $__code == 0 ]]; then
                __coterie_failed=
            elif [[ $__marks == *f* && $__coterie_line_reads ]]; then
                return
            fi
            __coterie_judge_last "$__code" "$@"
            __coterie_failed=
        }

        # Arguments: $?, then PIPESTATUS.
        __coterie_judge_last() {
            local __last=${__coterie_ran[__coterie_count & 15]}
            if [[ -z $__coterie_failed && $1 != 0 && $__coterie_marks == *n* && $BASH_COMMAND != *\$\?* ]]; then
                __coterie_failed=("$1" "$__last" "$__coterie_marks" "$__last")
            fi
            if __coterie_counts; then
                [[ $__coterie_marks != *[pPcC]* && ! -o pipefail || $# == 2 || ${!#} != 0 ]] || return 0
                __coterie_fail "$__status" "$__name"
            elif [[ $1${!#} == 00 && $__last == *=*[\(\`]* ]] && __coterie_find_note '*' "$__coterie_count" sure; then
                # A command has the exit code of its last substitution at most.
                __coterie_fail "$__status" "$__name"
            fi
        }

        # A function's end replaces PIPESTATUS.
        __coterie_leave() {
            [[ $__coterie_foreign || $1 == *PIPESTATUS* || -o pipefail ]] || __coterie_judge_stages "${@:2:$#-2}"
        }

        # Whether nothing looks at this subshell's exit code: it is a substitution, an early stage or a background job.
        __coterie_is_unseen() {
            local __own __parent __above=${__coterie_parent[2]}
            IFS=' ' read -ra __own </proc/$BASHPID/stat
            IFS=' ' read -ra __parent 2>/dev/null </proc/${__own[3]}/stat || return 0
            # A background job ignores SIGINT.
            if ((__own[32] & ~__parent[32] & 2)); then
                [[ -z $__coterie_line_waits && $__status != @(130|143) ]]
            elif [[ $__above == @(+([[:word:]])?(+)=*@(\$\(|\`)*|?(\")\$\(*) && $__above == *"${__coterie_parent[3]%% *}"* ]]; then
                return 1
            elif [[ -p /dev/fd/1 && ! /dev/fd/1 -ef /proc/${__own[3]}/fd/1 ]]; then
                [[ $__coterie_line_reads != *PIPESTATUS* || $__above == *[\(\`]* ]]
            else
                [[ $__above == *'>('*"${__coterie_parent[3]%% *}"* ]]
            fi
        }

        __coterie_note_for_parent() { __coterie_note "${__coterie_parent[0]}:${3-}:${__coterie_parent[1]}" "$1" "$2"; }

        # A loop in a pipeline or in the background runs no trap at its end, so a subshell notes each failure at once.
        __coterie_tell_parent() {
            local __name __status
            __coterie_counts || return
            if [[ -z $__coterie_line_reads ]] && __coterie_is_unseen; then __coterie_fail "$__status" "$__name"; fi
            [[ $__coterie_line_reads && ${__coterie_parent[2]} == *=*[\(\`]* ]] || __coterie_note_for_parent "$__status" "$__name" sure
        }

        # The end of a shell. Arguments: $?, then PIPESTATUS.
        __coterie_conclude() {
            local __name __status __id __last=${__coterie_ran[__coterie_count & 15]}
            [[ -z ${__coterie_is_over-} ]] || return
            [[ -z $__coterie_after ]] || __coterie_follow_up
            [[ $__last == exit* || -o pipefail && -z $__coterie_failed && $1 != 0 ]] || __coterie_judge_stages "${@:2}"
            for __id in "${!__coterie_jobs[@]}"; do kill -0 "$__id" 2>/dev/null || __coterie_collect "$__id"; done
            [[ $1 != 0 || -z $__coterie_foreign ]] || __coterie_failed=
            if [[ $1 != "$__coterie_failed" && ($BASHPID == "$$" || $1 == 0) ]]; then __coterie_judge_last "$@"; fi
            if [[ $BASHPID == "$$" ]]; then
                for __id in ${__coterie_loops[@]+"${__coterie_loops[@]}"}; do [[ -z $__id || -v $__id ]] || __coterie_lacks "$__id"; done
                if [[ $1 == "$__coterie_failed" && $__coterie_count -gt 1 && $__last != exit* && ! -o pipefail ]]; then
                    # After an answer, the advice to add `|| true` would also hide the failures of earlier stages.
                    __coterie_counts && __coterie_note own "$1" "$__name"
                fi
            elif [[ $1 != 0 ]]; then
                local __is_untested=$__coterie_failed
                [[ $__coterie_marks != *n* && $__last != @(exit|return)\ * ]] || __is_untested=1
                [[ $1 == "$__coterie_failed" ]] || __coterie_failed=("$1" "$__last" "$__coterie_marks" "$__last")
                __coterie_counts || return
                if [[ $__is_untested ]] && __coterie_is_unseen; then __coterie_fail "$__status" "$__name"; fi
                __coterie_note_for_parent "$__status" "$__name"
            fi
        }

        __coterie_lacks() { declare -p "$1" 2>/dev/null >&2 && [[ $1 != [1-9]* ]] || __coterie_fail 1 "$1" unset; }

        # Before a command that needs more than a look.
        __coterie_prepare() {
            case $BASH_COMMAND in
            trap\ *\ DEBUG | trap\ *\ RETURN)
                # The line's own traps of these kinds would replace the checks, or run more often because of them.
                set +ET
                trap - DEBUG ERR RETURN
                __coterie_is_over=(1)
                ;;
            trap\ *)
                [[ $BASH_COMMAND != *\ ERR* || $__coterie_line_inherits ]] || set +E
                __coterie_after=trap
                # There, the failure of a command that the signal has ended would stop the handler.
                [[ $BASH_VERSION != @(4.*|5.0.*) || $BASH_COMMAND == *\ EXIT ]] || __coterie_has_killed=(1)
                ;;
            kill\ -0*) ;;
            kill\ * | pkill\ * | killall\ *) __coterie_has_killed=(1) __coterie_jobs=() ;;
            exit\ 1) [[ $BASHPID == "$$" ]] || __coterie_note_for_parent 1 "$BASH_COMMAND" ;;
            esac
            if [[ $__coterie_foreign ]]; then
                return
            elif [[ $__marks == *w* ]]; then
                __coterie_watch "${__coterie_programs[$__key]}"
            elif [[ $__marks == *b* && $__marks != *[fpP]* ]]; then
                __coterie_after=(job "$BASH_COMMAND" "$__marks" "${!-}")
            fi
            __coterie_due=1
        }

        # Once that command has started.
        __coterie_follow_up() {
            case $__coterie_after in
            watch) unset -f "${__coterie_after[1]}" ;;
            job)
                if [[ ${!-} != "${__coterie_after[3]}" && $BASHPID == "$__coterie_shell" ]]; then
                    __coterie_jobs[$!]="${__coterie_after[2]} ${__coterie_after[1]}"
                    wait() { __coterie_wait "$@"; }
                    export -nf wait
                fi
                ;;
            trap)
                local __words
                eval "__words=($(trap -p EXIT))"
                if [[ ${__words[2]-} != *__coterie_end* ]]; then trap "$__coterie_end_trap"$'\n'"${__words[2]-}" EXIT; fi
                ;;
            esac
            __coterie_after=
        }

        # Python and others fail in their own way when their reader has left. A function in the program's place keeps the
        # pipe, and can ask it. It exists only until the stage has started.
        __coterie_watch() {
            eval "set -- $1"
            [[ ${1-} == +([[:alnum:]_./+-]) && ! -o posix ]] && type -P "$1" >/dev/null || return
            ! declare -F "$1" >/dev/null || return
            eval "function $1 { __coterie_stage $1 \"\$@\"; }"
            export -nf "$1"
            __coterie_after=(watch "$1")
        }

        __coterie_stage() {
            local __status=0
            if [[ $BASHPID == "$__coterie_shell" ]]; then
                command "$@" || __status=$?
                [[ $__coterie_marks != *n*u* ]] || __coterie_excuses "$__status" "$__coterie_marks" ||
                    __coterie_fail "$__status" "${__coterie_ran[__coterie_count & 15]}"
                return $__status
            fi
            trap - DEBUG ERR RETURN
            [[ -p /dev/fd/1 && ! /dev/fd/1 -ef /proc/$__coterie_shell/fd/1 ]] || exec "$@"
            command "$@" || __status=$?
            [[ $__status == 0 ]] || ! __coterie_reader_has_left || return 141
            # No shell gets the exit codes of the early stages of a background job, or of those with the mark "u".
            if [[ $__coterie_marks == *u* || $__coterie_marks == *b* && -z $__coterie_line_waits$__coterie_line_kills ]]; then
                __coterie_excuses "$__status" "$__coterie_marks" || __coterie_fail "$__status" "${__coterie_ran[__coterie_count & 15]}"
            fi
            return $__status
        }

        # Waits for a background job and judges it. Fails only if a signal has interrupted the wait.
        __coterie_collect() {
            local __status=0 __job=${__coterie_jobs[$1]}
            builtin wait "$1" 2>/dev/null || __status=$?
            if ((__status > 128)) && { kill -0 "$1" 2>/dev/null || [[ -z ${__coterie_jobs[$1]-} ]]; }; then return $__status; fi
            unset "__coterie_jobs[$1]"
            __coterie_excuses "$__status" "${__job%% *}" || __coterie_fail "$__status" "${__job#* }"
        }

        # `wait` tells the exit code of its last argument only, and forgets the others.
        __coterie_wait() {
            local __id
            [[ ${1-} != [-%]* ]] || __coterie_jobs=()
            [[ $# == 0 ]] || unset "__coterie_jobs[${!#}]"
            for __id in "${!__coterie_jobs[@]}"; do
                [[ -z ${__coterie_jobs[$__id]-} ]] || { [[ $# != 0 && $* != *"$__id"* ]] || __coterie_collect "$__id" || return $?; }
            done
            builtin wait "$@"
        }
        """#)

    private static func withoutComments(_ script: String) -> String {
        let lines: [ArraySlice<UInt8>] = Array(script.utf8).split(separator: 10).map { $0.drop { $0 == 32 } }
        return String(decoding: lines.filter { $0.first != UInt8(ascii: "#") }.flatMap { $0 + [10] }, as: UTF8.self)
    }
}
