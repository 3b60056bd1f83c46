"""How many random mistakes the simulation finds by itself, without unit tests. Needs cargo-mutants.

Draws mutants of the state machine, of delegation, and of the handlers of opens, names and locks. Then runs the plans
of `holdfast-sim sweep`. Mutants that are not found yet share runs, in random groups. A mutant is found if a plan
fails with it alone, and passes without it. One mutant can hide another one of its group, so the result is a lower
bound. With as many groups as mutants it is exact.
"""

import argparse
import concurrent.futures
import dataclasses
import math
import os
import pathlib
import random
import re
import subprocess
import time

import schemata

# The plans with which a sweep runs its seeds, and which part of them. Those that find most come first.
PLAN_KINDS = [("rules = true", 5), ("histories = true", 2), ("", 1)]
# A run hangs if it takes this many times as long as without mutants, and this many seconds more.
HANG_FACTOR = 10
HANG_SECONDS = 10
# The limit for a run without mutants, in seconds.
BASELINE_TIMEOUT = 600
# The limit for the first run of a group, in seconds. A run that takes longer is repeated with the limit of its plan.
FIRST_RUN_TIMEOUT = 60
# The worker prints this before it shrinks a history, which takes longer than the rest of its run.
WRONG_ANSWER = "# a history has a wrong answer"


@dataclasses.dataclass
class RunResult:
    violation: str | None
    reached: list[int]


class MutantSearch:
    def __init__(self, worker: pathlib.Path, mutants: list[schemata.Mutant], groups: int):
        self.worker = worker
        self.groups = groups
        self.survivors = {mutant.number: mutant for mutant in mutants}
        self.reached: set[int] = set()

    def run(self, plan: str, numbers: list[int], seconds: float) -> RunResult:
        command = ["timeout", str(seconds), str(self.worker), "worker"]
        environment = os.environ | {"HOLDFAST_MUTANTS": " ".join(map(str, numbers))}
        pipe = subprocess.PIPE
        output = ""
        with subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, env=environment, text=True, errors="replace"
        ) as process:
            assert process.stdin and process.stdout
            process.stdin.write(plan)
            process.stdin.close()
            for line in process.stdout:
                output += line
                if line.startswith(WRONG_ANSWER):
                    process.terminate()
        called = map(int, re.findall(r"^reached mutant (\d+)$", output, re.MULTILINE))
        reached = [number for number in called if number in numbers]
        self.reached.update(reached)
        if process.returncode == 0:
            return RunResult(None, reached)
        report = output.partition(" violation=")[2][:100].strip()
        return RunResult("model" if WRONG_ANSWER in output else report or "no report", reached)

    def find_culprit(self, plan: str, numbers: list[int], seconds: float) -> tuple[int, str] | None:
        """A mutant with which alone the plan fails, and how it fails."""
        result = self.run(plan, numbers, seconds)
        if result.violation is None:
            return None
        if len(numbers) == 1:
            return numbers[0], result.violation
        half = len(result.reached) // 2
        halves = [part for part in (result.reached[half:], result.reached[:half]) if part]
        return next(filter(None, (self.find_culprit(plan, part, seconds) for part in halves)), None)

    def time_limit(self, plan: str) -> float | None:
        """The seconds after which a run of the plan hangs. None if it fails without a mutant."""
        started_at = time.monotonic()
        if self.run(plan, [], BASELINE_TIMEOUT).violation:
            return None
        return (time.monotonic() - started_at) * HANG_FACTOR + HANG_SECONDS

    def search(self, plan: str) -> None:
        """Removes the mutants that the plan finds from the survivors."""
        label = plan.strip().replace("\n", ", ")
        numbers = sorted(self.survivors)
        random.Random(plan).shuffle(numbers)
        groups = [numbers[first :: self.groups] for first in range(self.groups)]
        # Most plans find nothing, and need no run without mutants.
        failing = [group for group in groups if group and self.run(plan, group, FIRST_RUN_TIMEOUT).violation]
        if not failing:
            return
        seconds = self.time_limit(plan)
        if seconds is None:
            print(f"{label} fails without a mutant, and is left out", flush=True)
            return
        for members in failing:
            while group := [number for number in members if number in self.survivors]:
                found = self.find_culprit(plan, group, seconds)
                if not found:
                    break
                # Another plan may have found it meanwhile.
                if mutant := self.survivors.pop(found[0], None):
                    print(f"found: {mutant.name}\n    {label}: {found[1]}", flush=True)


def sweep_plans(seeds: int) -> list[str]:
    """The plans of a sweep."""
    return [f"seed = {seed}\n{kind}" for kind, one_in in PLAN_KINDS for seed in range(1, math.ceil(seeds / one_in) + 1)]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--sample", type=int, required=True, help="the seed that draws the mutants")
    parser.add_argument("--mutants", type=int, default=60, help="the size of the sample (default: 60)")
    parser.add_argument("--seeds", type=int, default=200, help="seeds of the simulation (default: 200)")
    parser.add_argument("--groups", type=int, default=2, help="runs of each plan (default: 2)")
    arguments = parser.parse_args()
    if min(arguments.mutants, arguments.seeds, arguments.groups) < 1:
        parser.error("--mutants, --seeds and --groups must be at least 1")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    candidates = schemata.list_mutants()
    random.Random(arguments.sample).shuffle(candidates)
    target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", schemata.ROOT / "target")).resolve()
    print(f"building a worker with a sample of {len(candidates)} mutants", flush=True)
    # About a third of the mutants do not compile.
    worker, viable = schemata.MutatedTree(target / "mutated").build(candidates[: arguments.mutants * 2])
    sample = viable[: arguments.mutants]
    search = MutantSearch(worker, sample, arguments.groups)
    plans = sweep_plans(arguments.seeds)
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        for count, _ in enumerate(pool.map(search.search, plans), 1):
            if count % 20 == 0:
                print(f"{count} of {len(plans)} plans, {len(search.survivors)} mutants left", flush=True)
    for number, mutant in search.survivors.items():
        print(f"{'not found' if number in search.reached else 'not reached'}: {mutant.name}")
    print(f"{len(sample) - len(search.survivors)} of {len(sample)} mutants were found. Others may be equivalent.")


if __name__ == "__main__":
    main()
