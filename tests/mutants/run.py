"""How many random mistakes the simulation finds by itself, without unit tests. Needs cargo-mutants.

Draws mutants of the state machine, of delegation, and of the handlers of opens, names and locks. Then runs the plans
of `holdfast-sim sweep`. Mutants that are not found yet share runs, in random groups. A mutant is found if a plan
fails with it alone, and passes without it. One mutant can hide another one of its group, so the result is a lower
bound. With as many groups as mutants it is exact.
"""

import argparse
import concurrent.futures
import dataclasses
import os
import pathlib
import random
import re
import subprocess

import schemata

# Part of the seeds that a sweep also runs with histories.
HISTORIES_ONE_IN = 10
# A run that takes this many seconds hangs.
RUN_TIMEOUT = 120


@dataclasses.dataclass
class RunResult:
    violation: str | None
    reached: list[int]


class MutantSearch:
    def __init__(self, worker: pathlib.Path, mutants: list[schemata.Mutant]):
        self.worker = worker
        self.survivors = {mutant.number: mutant for mutant in mutants}
        self.reached: set[int] = set()

    def run(self, plan: str, numbers: list[int]) -> RunResult:
        command = ["timeout", str(RUN_TIMEOUT), self.worker, "worker"]
        environment = os.environ | {"HOLDFAST_MUTANTS": " ".join(map(str, numbers))}
        done = subprocess.run(command, input=plan, env=environment, capture_output=True, text=True, errors="replace")
        reached = [int(number) for number in re.findall(r"^reached mutant (\d+)$", done.stderr, re.MULTILINE)]
        self.reached.update(reached)
        if done.returncode == 0:
            return RunResult(None, reached)
        return RunResult(done.stdout.partition(" violation=")[2][:100].strip() or "no report", reached)

    def find_culprit(self, plan: str, numbers: list[int]) -> tuple[int, str] | None:
        """A mutant with which alone the plan fails, and how it fails."""
        result = self.run(plan, numbers)
        if result.violation is None:
            return None
        if len(numbers) == 1:
            return numbers[0], result.violation
        half = len(result.reached) // 2
        halves = [part for part in (result.reached[half:], result.reached[:half]) if part]
        return next(filter(None, (self.find_culprit(plan, part) for part in halves)), None)

    def search(self, plan: str, group: list[int]) -> None:
        """Removes the mutants of a group from the survivors that the plan finds."""
        label = plan.replace("\n", ", ")
        passes_without = None
        while group and (found := self.find_culprit(plan, group)):
            passes_without = passes_without or self.run(plan, []).violation is None
            if not passes_without:
                print(f"{label} fails without a mutant, and is left out", flush=True)
                return
            number, violation = found
            group.remove(number)
            print(f"found: {self.survivors.pop(number).name}\n    {label}: {violation}", flush=True)


def sweep_plans(seeds: int) -> list[str]:
    """The plans of a sweep. Those with histories come first, because they find most."""
    with_histories = [f"seed = {seed}\nhistories = true" for seed in range(1, -(-seeds // HISTORIES_ONE_IN) + 1)]
    return with_histories + [f"seed = {seed}" for seed in range(1, seeds + 1)]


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
    generator = random.Random(arguments.sample)
    candidates = schemata.list_mutants()
    generator.shuffle(candidates)
    target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", schemata.ROOT / "target")).resolve()
    print(f"building a worker with a sample of {len(candidates)} mutants", flush=True)
    # About a third of the mutants do not compile.
    worker, viable = schemata.MutatedTree(target / "mutated").build(candidates[: arguments.mutants * 2])
    sample = viable[: arguments.mutants]
    search = MutantSearch(worker, sample)
    plans = sweep_plans(arguments.seeds)
    with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
        for count, plan in enumerate(plans, 1):
            numbers = generator.sample(sorted(search.survivors), len(search.survivors))
            groups = [numbers[first :: arguments.groups] for first in range(arguments.groups)]
            list(pool.map(search.search, [plan] * len(groups), groups))
            if count % 20 == 0:
                print(f"{count} of {len(plans)} plans, {len(search.survivors)} mutants left", flush=True)
    for number, mutant in search.survivors.items():
        print(f"{'not found' if number in search.reached else 'not reached'}: {mutant.name}")
    print(f"{len(sample) - len(search.survivors)} of {len(sample)} mutants were found. Others may be equivalent.")


if __name__ == "__main__":
    main()
