"""The wall clock of one site, which libfaketime shows to the processes there."""

from pathlib import Path

HOUR, DAY = 3600, 86_400


class Clock:
    """Running processes see each change at once. Monotonic clocks and the times of files stay real."""

    def __init__(self, file: Path) -> None:
        self.file = file
        self.elapsed = self.error = 0
        (library,) = Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")
        self.variables = [f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={file}", "FAKETIME_NO_CACHE=1"]
        self.variables += ["FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1", "FAKE_UTIME=0"]
        self.advance(0)

    def advance(self, seconds: int) -> None:
        self.elapsed += seconds
        new = self.file.with_suffix(".new")
        new.write_text(f"{self.elapsed + self.error:+}\n")
        new.replace(self.file)

    def set_error(self, seconds: int) -> None:
        self.error = seconds
        self.advance(0)
