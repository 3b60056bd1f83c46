"""Two servers and an arbiter on Debian hosts that boot in user-mode Linux. See docs/testing.md, "Hosts that boot"."""

import logging
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]

# One timeline for what the test does and the consoles of all hosts. As the logger of the whole package, it also gets
# what the writer sees.
timeline = logging.getLogger("system")
