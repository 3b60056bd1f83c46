"""Generated lives of a server, judged by one rule about its backup. See "Generated lives" in docs/testing.md."""
