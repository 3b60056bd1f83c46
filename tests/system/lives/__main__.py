"""Plays the lives of a range of seeds, or one case. Needs root. See "Generated lives" in docs/testing.md."""

import argparse
import collections
import json
import os
import select
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

from .case import Case
from .generator import generate
from .playing import Outcome, play, start
from .shrinking import shrink
from .targets import TARGETS

REPOSITORY = Path(__file__).resolve().parents[3]


def parse_seeds(text: str) -> range:
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/lives", description=__doc__)
    what = parser.add_mutually_exclusive_group(required=True)
    what.add_argument("--seeds", type=parse_seeds, metavar="FIRST[-LAST]")
    what.add_argument("--case", help="play this case, and print each step")
    parser.add_argument("--target", choices=TARGETS, help="skip the seeds with the other kind of target")
    parser.add_argument("--jobs", type=int, default=2, help="lives at once (default: 2)")
    parser.add_argument("--resume", type=Path, metavar="FILE", help="record results, and skip seeds that have passed")
    parser.add_argument("--no-shrink", action="store_true", help="print a failed case as it is")
    parser.add_argument("--stop", action="store_true", help="start no further life after a failure")
    return parser.parse_args()


def play_seeds(program: Path, seeds: list[int], jobs: int) -> Iterator[tuple[int, Outcome, float]]:
    """Takes the seeds from the list, so the caller can end the run by clearing it."""
    running = {}
    while seeds or running:
        while seeds and len(running) < jobs:
            seed = seeds.pop(0)
            running[start(program, generate(seed))] = seed
        for sandbox in select.select(list(running), [], [])[0]:
            yield running.pop(sandbox), *sandbox.result()


def report_failure(program: Path, case: Case, outcome: Outcome, may_shrink: bool) -> None:
    case = case.with_steps(case.steps[: outcome.played_steps])
    print(outcome.report)
    if may_shrink:
        print(f"shrinking {len(case.steps)} steps")
        case = shrink(case, lambda shorter: play(program, shorter).broken_rule == outcome.broken_rule)
    print(f"tests/lives --case {shlex.quote(str(case))}")


def print_totals(results: list[dict]) -> None:
    totals = collections.defaultdict(collections.Counter)
    for result in results:
        for heading, name, count in result["counts"]:
            totals[heading][name] += count
    for heading, counts in sorted(totals.items()):
        print(f"{counts.total()} {heading}: " + ", ".join(f"{count} {name}" for name, count in counts.most_common()))
    failed = [result["seed"] for result in results if result["broken_rule"]]
    seconds = sum(result["cpu_seconds"] for result in results) / max(len(results), 1)
    print(f"{len(results) - len(failed)} lives passed, {len(failed)} failed {failed}; {seconds:.1f} s of CPU each")


def run_seeds(program: Path, arguments: argparse.Namespace) -> bool:
    file = arguments.resume
    recorded = map(json.loads, file.read_text().splitlines()) if file and file.exists() else []
    results = {result["seed"]: result for result in recorded if result["seed"] in arguments.seeds}
    seeds = [seed for seed in arguments.seeds if seed not in results or results[seed]["broken_rule"]]
    seeds = [seed for seed in seeds if arguments.target in (None, generate(seed).target)]
    for seed, outcome, seconds in play_seeds(program, seeds, arguments.jobs):
        counts = [(*key, count) for key, count in outcome.counts.items()]
        results[seed] = {"seed": seed, "broken_rule": outcome.broken_rule, "cpu_seconds": seconds, "counts": counts}
        if file:
            with file.open("a") as lines:
                print(json.dumps(results[seed]), file=lines)
        print(f"seed {seed}: {'FAILED' if outcome.broken_rule else 'ok'}, {seconds:.1f} s of CPU")
        if outcome.broken_rule:
            if arguments.stop:
                seeds.clear()
            report_failure(program, generate(seed), outcome, not arguments.no_shrink)
    print_totals(list(results.values()))
    return bool(results) and not any(result["broken_rule"] for result in results.values())


def main() -> int:
    arguments = parse_arguments()
    sys.stdout.reconfigure(line_buffering=True)
    program = Path(os.environ.get("HOLDFAST_BIN", REPOSITORY / "target/debug/holdfast")).resolve()
    if os.geteuid() != 0 or not program.is_file():
        sys.exit(f"this needs root, and {program}: run `cargo build`, or set HOLDFAST_BIN")
    if arguments.seeds is not None:
        return 0 if run_seeds(program, arguments) else 1
    try:
        case = Case.parse(arguments.case)
    except ValueError as error:
        sys.exit(str(error))
    outcome = play(program, case, is_verbose=True)
    if outcome.broken_rule:
        report_failure(program, case, outcome, may_shrink=False)
    return 1 if outcome.broken_rule else 0


sys.exit(main())
