"""Plays each case of the table on each of its devices."""

import os
from pathlib import Path

import pytest

from ..writer import CLIENT_ERRORS
from . import btrfs, timeline
from .cases import CASES, Case, Start
from .lab import Lab, recording
from .release import PREVIOUS_COMMIT, RELEASE_0_4_COMMIT
from .site import Device, open_site
from .template import start_from_template
from .trial import Trial

pytestmark = [pytest.mark.booted, pytest.mark.root]

COMMITS = {Start.PREVIOUS_RELEASE: PREVIOUS_COMMIT, Start.RELEASE_0_4: RELEASE_0_4_COMMIT}
RUNS = [pytest.param(case, it, id=f"{it.value}-{case.name}") for it in Device for case in CASES if it in case.devices]


@pytest.fixture(scope="session")
def lab(tmp_path_factory) -> Lab:
    return Lab(tmp_path_factory.mktemp("booted"))


def play(trial: Trial, case: Case, template: Path | None) -> None:
    if template:
        start_from_template(trial.site, template)
        trial.start_client()
    case.play(trial)
    # A case that ends without its client has judged the data itself.
    if trial.writer:
        trial.site.await_health()
        trial.verify_client()
    if template and trial.site.device is Device.BTRFS:
        btrfs.verify_volume(trial)


def run_trial(lab: Lab, case: Case, device: Device) -> Trial:
    template = lab.template(device) if case.start is Start.CLUSTER else None
    if commit := COMMITS.get(case.start):
        template = lab.released_template(device, commit)
    with open_site(device, lab.image_for(device)) as site:
        trial = Trial(site, lab.release)
        try:
            play(trial, case, template)
        except (AssertionError, *CLIENT_ERRORS) as error:
            timeline.exception("the case cannot go on")
            trial.check(False, str(error) or repr(error))
            trial.record_state()
        finally:
            trial.dismiss_client()
    return trial


@pytest.mark.parametrize(("case", "device"), RUNS)
def test_case(lab: Lab, case: Case, device: Device, capsys):
    name = f"{device.value}-{case.name}"
    pause_factor = float(os.environ.get("BOOTED_PAUSE_FACTOR", "1"))
    log = lab.results / f"{name}.log"
    # A pass with longer pauses allowed must not count for a stricter run.
    verdict = lab.results / f"{name}.passed-x{pause_factor:g}"
    if os.environ.get("BOOTED_RESUME") and verdict.exists():
        pytest.skip(f"has passed with this package, with a {verdict.read_text()}")
    verdict.unlink(missing_ok=True)
    with recording(log):
        trial = run_trial(lab, case, device)
        pause = f"longest pause of {trial.longest_pause:.1f} s"
        if case.pause_limit:
            limit = case.pause_limit * pause_factor
            trial.check(trial.longest_pause <= limit, f"the {pause} is above {limit:.0f} s")
    with capsys.disabled():
        print("\n    ".join([pause, *trial.figures]), end=" ")
    if trial.failures:
        pytest.fail("\n".join([*trial.failures, f"timeline: {log}"]), pytrace=False)
    verdict.write_text("; ".join([pause, *trial.figures]))
