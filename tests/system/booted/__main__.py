"""Boots an installed cluster, and runs a command in its network: `python3 -m system.booted drbd [COMMAND...]`.

The default command is a shell. There, `on 1 holdfast status` runs a command as root on host 1. The share is
//192.0.2.10/projects, for jane with the password "secret". The hosts end with the command.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from .host import SHELL_PORT
from .lab import Lab, recording
from .network import Network
from .site import Device, open_site
from .template import start_from_template

ON_HOST = f"""#!/bin/bash
exec 3<>/dev/tcp/{Network.CONTROL.value}.$1/{SHELL_PORT}
printf '(%s\\n) </dev/null; exit\\n' "${{*:2}}" >&3
cat <&3
"""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("device", choices=[device.value for device in Device if device is not Device.RBD])
    parser.add_argument("command", nargs=argparse.REMAINDER)
    arguments = parser.parse_args()
    device = Device(arguments.device)
    with tempfile.TemporaryDirectory() as scratch:
        lab = Lab(Path(scratch))
        on_host = Path(scratch, "on")
        on_host.write_text(ON_HOST)
        on_host.chmod(0o755)
        path = lab.results / "interactive.log"
        print(f"The timeline with all consoles is in {path}", flush=True)
        with recording(path):
            template = lab.template(device)
            with open_site(device, lab.image) as site:
                start_from_template(site, template)
                environment = os.environ | {"PATH": f"{scratch}:{os.environ['PATH']}"}
                return subprocess.run(arguments.command or ["bash"], env=environment).returncode


if __name__ == "__main__":
    sys.exit(main())
