"""An administrator works in Chromium through the floating address, while the owners lose power."""

from ..console.page import open_console
from ..console.story import play_all
from ..processes import run
from .client import SMB_PORT
from .host import Host
from .installation import CONFIGURATION
from .network import FLOATING_ADDRESS
from .trial import Trial

CONSOLE_PORT = 9443
CREDENTIALS = "/etc/holdfast/console.pem"
SECTION = f'\n[console]\nlisten = "0.0.0.0:{CONSOLE_PORT}"\ncertificate = "{CREDENTIALS}"\nkey = "{CREDENTIALS}"\n'


class BootedStage:
    def __init__(self, trial: Trial) -> None:
        self.trial = trial
        self.site = trial.site

    def owner(self) -> Host:
        number = self.site.await_volume("the volume is served", lambda volume: volume.is_served).owner
        return next(host for host in self.site.servers if host.node == number)

    def smb_endpoint(self) -> tuple[str, int]:
        return FLOATING_ADDRESS, SMB_PORT

    def holder(self) -> int:
        return self.owner().node

    def crash_holder(self) -> None:
        self.owner().cut_power()

    def recover(self) -> None:
        self.trial.expect_service()
        for host in self.site.servers:
            if not host.is_on:
                host.boot()
        self.site.await_health()


def switch_console_on(trial: Trial) -> None:
    """As docs/console.md says, with one certificate for both servers."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=console -keyout -"
    credentials = run(*request.split()).encode()
    for host in (trial.standby, trial.owner):
        host.write_file(CREDENTIALS, credentials, "600")
        host.run(f"chown holdfast {CREDENTIALS}; cat >>{CONFIGURATION}; systemctl restart holdfast", SECTION.encode())
        trial.site.await_health()


def administrator_works_in_the_browser(trial: Trial) -> None:
    switch_console_on(trial)
    token = trial.arbiter.run("holdfast console add-token alice --administer 2>/dev/null")
    with open_console(f"https://{FLOATING_ADDRESS}:{CONSOLE_PORT}/", token) as console:
        play_all(console, BootedStage(trial))
        console.go_to("Protection")
        console.page.get_by_text("Standby: can take over now").wait_for()
        console.check_layout("mirror")
