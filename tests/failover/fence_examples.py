"""The fence commands of docs/fencing.md, each with a mock of the program that it calls.

A command must turn off the right host, end with 0 only once that host is off, and fail for an unknown host.
"""
import pathlib
import re
import subprocess
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]

# Each mock logs its arguments, and keeps in the file `off` how often its host was seen as running after it was turned off.
MOCK = """#!/bin/bash
echo "${0##*/} $*" >>"$MOCK/log"
[ ! -e "$MOCK/broken" ] || { echo "no route to host" >&2; exit 1; }
turn_off() { [ -e "$MOCK/off" ] || echo 0 >"$MOCK/off"; }
is_off() {
    [ -e "$MOCK/off" ] || return 1
    seen=$(<"$MOCK/off"); echo $((seen + 1)) >"$MOCK/off"; [ "$seen" -gt 0 ]
}
case "${0##*/} $*" in
"""
MOCKS = {
    "curl": """
    *ComputerSystem.Reset) turn_off ;;
    */Systems/1) is_off && echo '{"Id": "1", "PowerState": "Off"}' || echo '{"Id": "1", "PowerState":"On"}' ;;
""",
    "snmpset": """*" integer 2") turn_off; echo "iso.3.6.1.4.1.318.1.1.12.3.3.1.1.4.2 = INTEGER: 2" ;;""",
    "snmpget": """*) is_off && echo 2 || echo 1 ;;""",
    # A wait of a second is not needed here.
    "sleep": "*) ;;",
}
# What the commands must have called for node 2, besides looking.
CALLED = {
    "curl": "https://198.51.100.2/redfish/v1/Systems/1/Actions/ComputerSystem.Reset",
    "snmpset": ".1.3.6.1.4.1.318.1.1.12.3.3.1.1.4.10 integer 2",
}


def examples():
    """The scripts of the page, by the program that each calls."""
    text = (ROOT / "docs/fencing.md").read_text()
    scripts = re.findall(r"^```bash\n(#!/bin/bash\n.*?)^```$", text, re.MULTILINE | re.DOTALL)
    found = {next(name for name in CALLED if f"{name} " in script): script for script in scripts}
    assert found.keys() == CALLED.keys() and len(scripts) == len(CALLED), found.keys()
    return found


def run(script, folder, address):
    environment = {"PATH": f"{folder}:/usr/bin:/bin", "MOCK": str(folder), "HOLDFAST_PEER_ADDRESS": address}
    return subprocess.run(["bash", "-c", script], env=environment, check=False, capture_output=True, text=True, timeout=20)


def check(name, script):
    with tempfile.TemporaryDirectory() as scratch:
        folder = pathlib.Path(scratch)
        for program, answers in MOCKS.items():
            (folder / program).write_text(f"{MOCK}{answers}\n    *) echo \"unexpected: $*\" >&2; exit 2 ;;\nesac\n")
            (folder / program).chmod(0o755)
        (folder / "broken").touch()
        assert run(script, folder, "192.0.2.2:14451").returncode != 0, f"{name}: a proof without an answer"
        (folder / "broken").unlink()
        # Fencing is repeated if a node does not hear the result.
        for _ in range(2):
            done = run(script, folder, "192.0.2.2:14451")
            assert done.returncode == 0, f"{name}: {done}"
        log = (folder / "log").read_text()
        assert (folder / "off").exists() and CALLED[name] in log, f"{name}: {log}"
        assert run(script, folder, "192.0.2.99:14451").returncode != 0, f"{name}: a proof for an unknown host"


def main():
    for name, script in examples().items():
        check(name, script)
        print(f"{name}: the example turns off the right host, and no other", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
