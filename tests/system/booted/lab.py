"""What all cases of a run share: the image, the packages and the templates. Environment variables choose them."""

import contextlib
import functools
import logging
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

from . import REPOSITORY, timeline
from .image import RBD_PACKAGES, Image, provide_image
from .release import Release, build_package, provide_released_package
from .site import Device
from .template import provide_template

PROGRAMS = ("mmdebstrap", "mkfs.ext4", "debugfs", "xfs_repair", "ip", "nft", "pgrep", "setpriv", "cargo-deb")


def path_from(variable: str) -> Path | None:
    return Path(os.environ[variable]).resolve() if os.environ.get(variable) else None


class Lab:
    def __init__(self, scratch: Path) -> None:
        if missing := [program for program in PROGRAMS if not shutil.which(program)]:
            raise RuntimeError(f"{', '.join(missing)} not found: run `tests/install booted`")
        self.scratch = scratch
        self.target = path_from("CARGO_TARGET_DIR") or REPOSITORY / "target"
        self.cache = path_from("BOOTED_CACHE") or self.target / "booted"
        self.cache.mkdir(parents=True, exist_ok=True)

    @functools.cached_property
    def image(self) -> Image:
        prebuilt = path_from("BOOTED_IMAGE")
        return Image(prebuilt) if prebuilt else provide_image(self.cache)

    def image_for(self, device: Device) -> Image:
        return provide_image(self.cache, RBD_PACKAGES) if device is Device.RBD else self.image

    @functools.cached_property
    def release(self) -> Release:
        program = path_from("HOLDFAST_BIN") or self.target / "debug/holdfast"
        return Release.unpack(path_from("BOOTED_PACKAGE") or build_package(program), self.scratch / "release")

    @property
    def results(self) -> Path:
        """The directory for the timelines and verdicts of the release under test, on this image."""
        directory = self.cache / "results" / f"{self.release.digest}-{self.image.directory.name}"
        directory.mkdir(parents=True, exist_ok=True)
        return directory

    def template(self, device: Device) -> Path:
        may_swap = bool(os.environ.get("BOOTED_SWAP"))
        return provide_template(self.cache / device.value, device, self.image, self.release, may_swap)

    def released_template(self, device: Device, commit: str) -> Path:
        files = self.scratch / f"{device.value}-{commit}"
        shutil.rmtree(files, ignore_errors=True)
        release = Release.unpack(provide_released_package(self.cache, commit), files)
        return provide_template(self.cache / f"{device.value}-{commit}", device, self.image, release, may_swap=False)


@contextlib.contextmanager
def recording(path: Path) -> Iterator[None]:
    """Writes the timeline to a file, in UTC like the logs of the nodes."""
    formatter = logging.Formatter("%(asctime)s.%(msecs)03d %(message)s", "%H:%M:%S")
    formatter.converter = time.gmtime
    handler = logging.FileHandler(path, "w")
    handler.setFormatter(formatter)
    timeline.setLevel(logging.DEBUG)
    # pytest would print thousands of lines with each failure.
    timeline.propagate = False
    timeline.addHandler(handler)
    try:
        yield
    finally:
        timeline.removeHandler(handler)
        handler.close()
