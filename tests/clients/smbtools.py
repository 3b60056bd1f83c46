"""Samba's programs, as tests call them."""
import subprocess


def run(*command, **how):
    """What a program says. That it fails, or tells of a status that is an error, is an AssertionError."""
    done = subprocess.run([str(word) for word in command], check=False, capture_output=True, text=True, **how)
    told = done.stdout + done.stderr
    if done.returncode or "NT_STATUS" in told:
        raise AssertionError(f"{' '.join(map(str, command))}: exit {done.returncode}\n{told[-6000:]}")
    return done.stdout


class Smbclient:
    """smbclient at a share of one server."""

    def __init__(self, address, port, user, password, share="demo"):
        self.call = ["smbclient", f"//{address}/{share}", "-p", port, "-U", f"{user}%{password}", "-m", "SMB3", "-d", "1"]

    @classmethod
    def of(cls, cluster, node):
        return cls(cluster.address(node), cluster.port, cluster.user, cluster.password, cluster.share)

    def do(self, *commands, cwd=None):
        return run(*self.call, "-c", ";".join(commands), cwd=cwd)


def copy_with_rclone(cluster, source, target, transfers):
    """Copies a directory through node 1, without retries. The target begins with the name of a share."""
    password = run("rclone", "obscure", cluster.password).strip()
    remote = f":smb,host={cluster.address(1)},port={cluster.port},user={cluster.user},pass={password}:{target}"
    options = ["--config=/dev/null", "--retries=1", "--low-level-retries=1"]
    run("rclone", "copy", *options, f"--transfers={transfers}", f"--checkers={transfers}", source, remote)
