"""The user and the share of the tests, and requests that their clients make."""

from holdclient import ALL_CAPABILITIES, Client, Handle
from smbprotocol.change_notify import CompletionFilter, SMB2ChangeNotifyRequest
from smbprotocol.connection import Capabilities, Request
from smbprotocol.open import CreateOptions

USER, PASSWORD, SHARE = "jane", "secret", "projects"
CAPABILITIES = ALL_CAPABILITIES | Capabilities.SMB2_GLOBAL_CAP_DIRECTORY_LEASING
LIST_DIRECTORY = 0x1
VOLATILE = {"persistent": False, "durable": False, "lease": None}


def open_directory(client: Client, name: str, **how) -> Handle:
    return client.open(name, **{"access": LIST_DIRECTORY, "options": CreateOptions.FILE_DIRECTORY_FILE, **how})


def begin_watch(directory: Handle) -> Request:
    request = SMB2ChangeNotifyRequest()
    request["output_buffer_length"], request["file_id"] = 4096, directory.open.file_id
    request["completion_filter"] = CompletionFilter.FILE_NOTIFY_CHANGE_FILE_NAME
    tree = directory.client.tree
    return directory.client.connection.send(request, tree.session.session_id, tree.tree_connect_id)
