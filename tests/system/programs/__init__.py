"""Programs on a kernel mount, through stops and kills of their node. See docs/testing.md, "Programs on a mount"."""
