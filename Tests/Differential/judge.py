"""Decides beforehand whether a case is ambiguous, and afterwards whether its outcome is right."""

import itertools
import re
from collections import Counter
from dataclasses import dataclass, replace

import inputs
from cases import SHORT_DEADLINE, SMALL_MEMORY

#: What the manual allows in an ambiguous case. A success always needs the reference's outcome.
REFUSAL, REFUSAL_OR_SUCCESS, WARNING, SUCCESS = "a refusal", "a refusal or a success", "a success with a warning", "a success"
#: The generated leaves never save, and a fault or a busy machine can make an attempt slow enough to be told so.
NO_CHECKPOINT = re.compile("(has not made|without ever making) its checkpoint progress")


@dataclass
class Ambiguity:
    """A case in which Coterie may or must refuse, fail or warn."""

    reason: str
    #: A regular expression. Only a message that names this cause counts.
    cause: str
    allows: str
    #: With the warning, the output may have this header once more for each result.
    repeated_header: bytes = b""
    #: Whether results may come before the failure.
    may_print: bool = True


def is_cut_as_text(job, decompresses):
    """Whether the manual says that the job gets pieces of its compressed or UTF-16 input."""
    source = job.input
    if not source or job.wants_raw_input:
        return False
    return source.encoding == "utf-16" or bool(source.compression) and not (decompresses and source.compression in inputs.DECODED)


def ambiguity(job, fault, decompresses, reference):
    """The fixed rules. They do not look at anything that Coterie does. `decompresses`: whether the client is asked to."""
    source, options = job.input, job.options
    if fault == "full disk":
        return Ambiguity("a node's disk is full", "disk|no room|no space", REFUSAL_OR_SUCCESS)
    if options.get("memory") == SMALL_MEMORY:
        # A node without the memory controller cannot enforce the limit.
        return Ambiguity("the leaf needs more memory than its limit", "memory", REFUSAL_OR_SUCCESS)
    if options.get("deadline") == SHORT_DEADLINE:
        return Ambiguity("no shard ends before the deadline", "deadline", REFUSAL)
    if "cache" in options and "COTERIE_SHARD" in job.leaf and job.sharder != "index":
        return Ambiguity("a leaf with the cache names its shard's number", "COTERIE_SHARD", REFUSAL)
    if job.has_absolute_paths and (names := {path.rpartition("/")[2] for path in job.value} & {path.rpartition("/")[2] for path in job.tree.named}):
        return Ambiguity("an input file and a shipped file have the same base name", "|".join(map(re.escape, names)), REFUSAL)
    doubt = REFUSAL if job.is_strict else WARNING
    # A strict job with undecoded input is refused before its leaf runs.
    if job.has_stray_line and not (doubt == REFUSAL and is_cut_as_text(job, decompresses)):
        return Ambiguity("the stream leaf prints a surplus line", "answers no request", REFUSAL, may_print=False)
    if is_cut_as_text(job, decompresses):
        name = source.compression or source.encoding
        return Ambiguity(f"the input is {name}, which the client does not decode", name, REFUSAL if source.format == "csv" else doubt)
    if source and source.resembles and job.is_strict and not source.is_declared_plain and not job.wants_raw_input:
        return Ambiguity(f"the input is evidently {source.resembles}", f"looks like (a )?{source.resembles}", REFUSAL, may_print=False)
    if source and source.damage == "truncated":
        return Ambiguity("the compressed input is truncated", "truncated", REFUSAL)
    if source and source.damage:
        return Ambiguity("the last record is incomplete", "last record", doubt)
    if may_refuse_header(job, reference) and has_apparent_header(reference.results):
        return Ambiguity("all results of a strict job begin with the same words", "may be a repeated header", REFUSAL_OR_SUCCESS)
    if reference.discarded and job.is_strict and job.sharder == "files" and not any(reference.results) and not reference.outcome.files:
        return Ambiguity("the only product of the files is discarded", "COTERIE_OUT", REFUSAL)
    if reference.discarded:
        return Ambiguity("the leaf writes a file that is discarded", "|".join(map(re.escape, reference.discarded)), WARNING)
    if source and source.header and "outputHeader" not in options:
        results = [result for result in reference.results if result]
        allows = REFUSAL_OR_SUCCESS if job.is_strict else SUCCESS
        if job.has_new_columns and results and (len(results) > 1 or not job.has_exact_cuts):
            header = b"".join(line + b"\n" for line in results[0].split(b"\n")[:job.result_header])
            return Ambiguity("the results have a new header, and the job does not say so", "--output-header", allows, header)
        if not job.result_header and can_begin_alike(job, results):
            return Ambiguity("all results begin with the same row of data", "--output-header", SUCCESS)
    return None


def may_refuse_header(job, reference):
    """Whether the job is strict, and its results can all begin with the same row of data."""
    has_unstated_header = job.input and job.input.header and "outputHeader" not in job.options
    results = [result for result in reference.results if result]
    return job.is_strict and has_unstated_header and not job.result_header and can_begin_alike(job, results)


def has_apparent_header(results):
    """A row without letters is no header, nor is one that no other row follows."""
    lines = [result.splitlines() for result in results if result]
    return re.search(rb"[A-Za-z\x80-\xff]", lines[0][0]) and any(len(own) > 1 for own in lines)


def can_begin_alike(job, results):
    if job.has_exact_cuts:
        return len(results) > 1 and len({result.splitlines()[0] for result in results}) == 1
    lines = b"".join(results).splitlines()
    return len(set(lines)) < len(lines)


def first_difference(expected, actual):
    wanted, got = expected.splitlines(keepends=True), actual.splitlines(keepends=True)
    number, (left, right) = next((n, pair) for n, pair in enumerate(itertools.zip_longest(wanted, got), 1) if pair[0] != pair[1])
    return f"{len(got)} lines for {len(wanted)}; line {number} is {right and right[:120]!r} instead of {left and left[:120]!r}"


def difference(expected, actual, is_unordered=False):
    """How two outcomes differ, apart from their messages."""
    if actual.state != expected.state:
        return f"{actual.state}, but the reference {expected.state}"
    if actual.output is not None:
        outputs = [b"\n".join(sorted(one.output.split(b"\n"))) if is_unordered else one.output for one in (expected, actual)]
        if outputs[0] != outputs[1]:
            return "the output has " + first_difference(*outputs)
    if actual.files is not None and actual.files != expected.files:
        names = sorted(name for name in actual.files | expected.files if actual.files.get(name) != expected.files.get(name))
        return f"these returned files are missing, extra or different: {names[:5]}"
    if actual.exit_code not in (None, expected.exit_code):
        return f"the exit code is {actual.exit_code} instead of {expected.exit_code}"
    return None


def names_cause(outcome, cause):
    return any(re.search(cause, message, re.IGNORECASE) for message in outcome.messages)


def failure_cause(reference):
    return "|".join(rf"signal {-code}\b" if code < 0 else rf"exit\D*{code}\b" for code in set(reference.failures))


def has_whole_results(output, reference, is_unordered):
    """Whether `output` consists of whole results, each at most once, and in their order unless `is_unordered`."""
    results = [result for result in reference.results if result]
    if not reference.has_exact_cuts:
        # The reference ran all input as one shard, so only the ends of its records are known.
        records, known = (re.findall(rb"[^\n\0]*[\n\0]|[^\n\0]+", text) for text in (output, b"".join(results)))
        rest = iter(known)
        return Counter(records) <= Counter(known) if is_unordered else all(record in rest for record in records)
    lines = reference.header_lines

    def form(result, position):
        """Only the first result of the output keeps its header."""
        return b"".join(result.split(b"\n", lines)[lines:]) if position else result

    if not is_unordered:
        ends = {0}
        for result in results:
            ends |= {end + len(form(result, end)) for end in ends if output.startswith(form(result, end), end)}
        return len(output) in ends
    attempts = [(0, Counter(results))]
    while attempts:
        end, unused = attempts.pop()
        if end == len(output):
            return True
        fitting = [result for result in unused if form(result, end) and output.startswith(form(result, end), end)]
        attempts += [(end + len(form(result, end)), unused - Counter([result])) for result in fitting]
    return False


def without_repeats(output, header):
    return header + output.replace(header, b"") if output.startswith(header) else output


def ordinary_verdict(reference, actual, is_unordered):
    if problem := difference(reference.outcome, actual, is_unordered):
        return problem
    if not reference.failures:
        return "a warning in an ordinary case" if actual.messages else None
    if actual.state == "succeeded":
        return None
    if not names_cause(actual, failure_cause(reference)):
        return "failed without naming a shard's exit code"
    return next((f"failed without naming the remedy {remedy}" for remedy in reference.remedies if not names_cause(actual, remedy)), None)


def refusal_verdict(reference, actual, ambiguous, is_unordered):
    if ambiguous.allows not in (REFUSAL, REFUSAL_OR_SUCCESS):
        return f"{actual.state}, but the manual promises {ambiguous.allows}"
    if not names_cause(actual, ambiguous.cause):
        return f"{actual.state} without saying that {ambiguous.reason}"
    if actual.output and not ambiguous.may_print:
        return "failed, but printed results that are wrong"
    output = without_repeats(actual.output or b"", ambiguous.repeated_header)
    return None if has_whole_results(output, reference, is_unordered) else "failed with output that is not whole results"


def verdict(reference, actual, ambiguous, is_unordered=False):
    """What is wrong with the outcome, or None."""
    actual = replace(actual, messages=[message for message in actual.messages if not NO_CHECKPOINT.search(message)])
    if not ambiguous:
        return ordinary_verdict(reference, actual, is_unordered)
    if actual.state != "succeeded":
        return refusal_verdict(reference, actual, ambiguous, is_unordered)
    if ambiguous.allows == REFUSAL:
        return f"succeeded, although {ambiguous.reason}"
    expected, has_warned = reference.outcome, names_cause(actual, ambiguous.cause)
    if ambiguous.allows == WARNING and not has_warned:
        return f"no warning, although {ambiguous.reason}"
    if actual.messages and not has_warned:
        return "a warning about something else"
    if has_warned and (header := ambiguous.repeated_header):
        expected, actual = (replace(one, output=without_repeats(one.output, header)) for one in (expected, actual))
    return difference(expected, actual, is_unordered)


def reuse_verdict(job, keys, earlier_keys, reused, is_undisturbed):
    """Each earlier result of an equal shard is reused once. A fault may make some unavailable. The keys are counters."""
    possible = (keys & earlier_keys).total() if "cache" in job.options else 0
    if not job.has_exact_cuts and {key[0] for key in keys} & {key[0] for key in earlier_keys} and "cache" in job.options:
        # The reference has all input as one shard, so it cannot count.
        return "no result was reused, although nothing that counts has changed" if possible and not reused else None
    if reused > possible or reused < possible and is_undisturbed:
        return f"{reused} results were reused from the cache instead of {possible}"
    return None
