"""What somebody does with the address of a console that `holdfast setup` or `holdfast dev` has printed."""

import hashlib
import ssl
import urllib.request

from .waiting import PATIENCE_SECONDS


def certificate_at(host: str, port: int) -> str:
    """The SHA-256 fingerprint that a browser would show."""
    return hashlib.sha256(ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((host, port)))).hexdigest()


def console_answers(url: str, token: str) -> bool:
    """Raises an error for a token that is refused. The certificate is self-signed, and is not checked."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))
    request = urllib.request.Request(f"{url}api", b'"overview"', {"Authorization": f"Bearer {token}"})
    with opener.open(request, timeout=PATIENCE_SECONDS) as response:
        return response.status == 200
