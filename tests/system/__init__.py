"""Tests of the built program, from outside. Run them with `pytest tests/system`."""
