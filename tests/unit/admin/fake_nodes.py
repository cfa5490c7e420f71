"""Nodes that answer in this process. A test sees each request as the message that ssh would carry."""

from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.requests import answer_message


def message_of(request):
    """A test may also write a message itself, as another release would."""
    return request if isinstance(request, dict) else request.as_message()


def reply_of(root, node, message):
    reply = answer_message(root, node, message)
    if reply.get("error"):
        raise Refused(f"{node}: {reply['error']}")
    return reply
