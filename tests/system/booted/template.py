"""The disks of an installed cluster that was shut down. Cases start from copies, which spares the installation."""

import json
import shutil
import subprocess
from pathlib import Path

from . import timeline
from .disk import copy_sparse
from .image import Image
from .installation import install_cluster
from .release import Release
from .site import Device, Site, boot, on_each, open_site


def provide_template(directory: Path, device: Device, image: Image, release: Release, may_swap: bool) -> Path:
    """With `may_swap`, a template from another package is kept, and gets only this package's program and units."""
    stamp = directory / "stamp.json"
    found = json.loads(stamp.read_text()) if stamp.exists() else {}
    installed = {"image": image.disk.stat().st_mtime_ns, "package": release.digest, "program": release.digest}
    wanted = installed | {"package": found.get("package")} if may_swap else installed
    if found == wanted:
        return directory
    stamp.unlink(missing_ok=True)
    if may_swap and found.get("image") == wanted["image"]:
        swap_program(directory, release)
        stamp.write_text(json.dumps(wanted))
    else:
        create_template(directory, device, image, release)
        stamp.write_text(json.dumps(installed))
    return directory


def create_template(directory: Path, device: Device, image: Image, release: Release) -> None:
    timeline.info("installing a cluster on %s", device.value)
    if directory.exists():
        shutil.rmtree(directory)
    directory.mkdir(parents=True)
    with open_site(device, image) as site:
        install_cluster(site, release)
        owner, standby = site.roles()
        # Without a quorum nothing moves or falls behind, so both copies stay current.
        site.arbiter.shut_down()
        on_each([standby, owner], lambda host: host.run("systemctl stop holdfast"))
        on_each(site.servers, lambda host: host.shut_down())
        if site.storage:
            site.storage.shut_down()
        for disk in site.directory.iterdir():
            copy_sparse(disk, directory / disk.name)


def swap_program(directory: Path, release: Release) -> None:
    commands = ""
    for file in release.program_and_units():
        path = "/" / file.relative_to(release.files)
        commands += f'cd {path.parent}\nrm {path.name}\nwrite "{file}" {path.name}\n'
    for number in (1, 2, 3):
        edit = ["debugfs", "-w", "-f", "-", directory / f"host{number}.system"]
        errors = subprocess.run(edit, input=commands, text=True, check=True, capture_output=True).stderr
        # debugfs prints its version there, and exits with 0 after errors.
        assert len(errors.splitlines()) == 1, errors


def start_from_template(site: Site, template: Path) -> None:
    for disk in template.glob("host*"):
        copy_sparse(disk, site.directory / disk.name)
    if site.storage:
        site.storage.boot()
    boot(*site.members)
    site.await_health()
