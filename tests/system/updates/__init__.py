"""Updates from the releases before 0.5.0, with their own programs. tests/failover/update.py has the rolling update."""
