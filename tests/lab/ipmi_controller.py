"""An IPMI controller for one host of a lab site. Needs Debian's python3-pyghmi.

usage: ipmi_controller.py ADDRESS DIRECTORY, where DIRECTORY is that of the host

"Power off" kills the host. "Power on" creates the file DIRECTORY/power_on, upon which the test boots the host.
"""

import os
import pathlib
import signal
import subprocess
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "first_day"))

from controller import is_on
from pyghmi.ipmi.bmc import Bmc

ACCOUNTS = {"fence": "ipmi-secret"}


class HostController(Bmc):
    def __init__(self, address, directory):
        super().__init__(ACCOUNTS, address=address)
        self.directory = directory

    def first_process(self):
        return int((self.directory / "init").read_text())

    def get_power_state(self):
        return "on" if is_on(self.first_process()) else "off"

    def power_off(self):
        if is_on(self.first_process()):
            subprocess.run(["ip", "link", "set", self.directory.name, "down"], check=True)
            os.kill(self.first_process(), signal.SIGKILL)

    def power_on(self):
        (self.directory / "power_on").touch()


if __name__ == "__main__":
    HostController(sys.argv[1], pathlib.Path(sys.argv[2])).listen()
