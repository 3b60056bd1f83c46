"""Compiles many mutants into one simulated worker. A function with a mutant gets a second body, and a switch."""

import collections
import dataclasses
import json
import os
import pathlib
import re
import subprocess

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PACKAGES = ["holdfast-machine", "holdfast-cluster", "holdfast-smb"]
# The state machine, delegation, and the handlers of opens, names and locks.
MUTATED_FILES = [
    "cluster/machine/src/**/*.rs",
    "cluster/src/delegation/**/*.rs",
    "server/smb/src/handlers/create/*.rs",
    "server/smb/src/handlers/{close,lock,oplock_break}.rs",
    "server/smb/src/handlers/set_info/{disposition,rename}.rs",
]


@dataclasses.dataclass(frozen=True)
class Mutant:
    number: int
    name: str
    file: str
    function_span: dict
    returns_iterator: bool
    span: dict
    replacement: str


def list_mutants() -> list[Mutant]:
    """The mutants inside functions, without those that `.cargo/mutants.toml` excludes."""
    command = ["cargo", "mutants", "--list", "--json"]
    command += [f"--package={package}" for package in PACKAGES] + [f"--file={file}" for file in MUTATED_FILES]
    listed = json.loads(subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout)
    listed.sort(key=lambda entry: entry["name"])
    return [
        Mutant(
            number,
            entry["name"],
            entry["file"],
            entry["function"]["span"],
            entry["function"]["return_type"].startswith("-> impl Iterator"),
            entry["span"],
            entry["replacement"],
        )
        for number, entry in enumerate(listed)
        if entry["function"]
    ]


def offset_of(text: str, position: dict) -> int:
    lines = text.splitlines(keepends=True)
    return sum(map(len, lines[: position["line"] - 1])) + position["column"] - 1


def body_of(text: str, mutant: Mutant) -> tuple[int, int]:
    """The offsets of the function's body, with its braces. It begins at the first line of code that ends with one."""
    start = offset_of(text, mutant.function_span["start"])
    first_line = re.compile(r"^(?! *//).*\{$", re.MULTILINE).search(text, text.rfind("\n", 0, start) + 1)
    return first_line.end() - 1, offset_of(text, mutant.function_span["end"])


def add_switches(text: str, mutants: list[Mutant]) -> str:
    """The text of a file with these of its mutants. Comments with their numbers precede signatures and bodies."""
    module = "holdfast_cluster::mutants" if mutants[0].file.startswith("server/") else "crate::mutants"
    by_body = collections.defaultdict(list)
    for mutant in mutants:
        by_body[body_of(text, mutant)].append(mutant)
    result = text
    for (start, end), of_function in sorted(by_body.items(), reverse=True):
        body = text[start:end]
        for mutant in of_function:
            before = text[start : offset_of(text, mutant.span["start"])]
            after = text[offset_of(text, mutant.span["end"]) : end]
            # Deleting a field of a struct expression leaves its comma.
            mutated = before + mutant.replacement + (after if mutant.replacement else after.removeprefix(","))
            if mutant.returns_iterator:
                mutated = f"{{ {module}::EitherIterator::Mutated({mutated}) }}"
                body = f"{{ {module}::EitherIterator::Original({body}) }}"
            condition = f"if {module}::is_active({mutant.number})"
            body = f"{{\n// mutant {mutant.number}\n{condition} {mutated} else {body}\n}}"
        signature = offset_of(text, of_function[0].function_span["start"])
        marker = f"\n// mutant {of_function[0].number}\n"
        result = result[:signature] + marker + result[signature:start] + body + result[end:]
    return result


class MutatedTree:
    """A copy of the project, and its build."""

    def __init__(self, directory: pathlib.Path):
        self.tree = directory / "tree"
        self.target = directory / "target"
        listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
        names = subprocess.check_output(listing, cwd=ROOT, text=True).splitlines()
        # Read once, because an edit during the build would move the positions of mutants.
        self.originals = {name: (ROOT / name).read_bytes() for name in names if (ROOT / name).is_file()}

    def write(self, mutants: list[Mutant]) -> None:
        """Writes only files that differ, so that cargo builds no more than it must."""
        files = dict(self.originals)
        for name in {mutant.file for mutant in mutants}:
            of_file = [mutant for mutant in mutants if mutant.file == name]
            files[name] = add_switches(files[name].decode(), of_file).encode()
        files["cluster/machine/src/mutants.rs"] = (HERE / "switch.rs").read_bytes()
        files["cluster/machine/src/lib.rs"] += b"pub mod mutants;\n"
        files["cluster/src/lib.rs"] += b"pub use holdfast_machine::mutants;\n"
        for path in self.tree.rglob("*.rs"):
            if str(path.relative_to(self.tree)) not in files:
                path.unlink()
        for name, content in files.items():
            path = self.tree / name
            if not path.exists() or path.read_bytes() != content:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content)

    def build(self, mutants: list[Mutant]) -> tuple[pathlib.Path, list[Mutant]]:
        """The worker, and those of the mutants that compile."""
        while True:
            self.write(mutants)
            worker, errors = self.compile()
            if worker:
                return worker, mutants
            rejected = {self.mutant_at(span) for error in errors for span in error["spans"] if span["is_primary"]}
            if not rejected - {None}:
                raise SystemExit("".join(error["rendered"] for error in errors) + "the worker does not build")
            mutants = [mutant for mutant in mutants if mutant.number not in rejected]
            print(f"{len(rejected - {None})} mutants do not compile; building without them", flush=True)

    def compile(self) -> tuple[pathlib.Path | None, list[dict]]:
        """Builds the worker with the settings of `sim/src/controller/build.rs`. Returns it, or the errors."""
        triple = subprocess.check_output(["rustc", "--print", "host-tuple"], text=True).strip()
        command = ["cargo", "build", "--quiet", "--message-format=json", "--package=holdfast-sim"]
        command += [f"--target={triple}", f"--target-dir={self.target}"]
        command += ["--config=profile.dev.package.validit.debug-assertions=false"]
        environment = os.environ | {"RUSTFLAGS": "--cfg madsim", "CARGO_PROFILE_DEV_OPT_LEVEL": "2"}
        done = subprocess.run(command, cwd=self.tree, env=environment, stdout=subprocess.PIPE, text=True)
        if done.returncode == 0:
            return self.target / triple / "debug" / "holdfast-sim", []
        messages = [json.loads(line).get("message") for line in done.stdout.splitlines()]
        return None, [message for message in messages if message and message["level"] == "error"]

    def mutant_at(self, span: dict) -> int | None:
        """The last mutant that begins before a position in an error of the compiler."""
        while span["expansion"]:
            span = span["expansion"]["span"]
        lines = (self.tree / span["file_name"]).read_text().splitlines()[: span["line_start"]]
        markers = [line for line in lines if line.startswith("// mutant ")]
        return int(markers[-1].split()[-1]) if markers else None
