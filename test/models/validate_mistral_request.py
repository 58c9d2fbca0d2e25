"""Reads one chat request per line, and prints Mistral's objection to it as JSON, or null."""

import json
import sys

from mistral_common.exceptions import MistralCommonException
from mistral_common.protocol.instruct import validator as validators
from mistral_common.protocol.instruct.request import ChatCompletionRequest

for line in sys.stdin:
    body = json.loads(line)
    # The model's name selects the version of the rules.
    validator = getattr(validators, f"MistralRequestValidator{body['model']}")(validators.ValidationMode.serving)
    try:
        validator.validate_request(ChatCompletionRequest(model=body["model"], messages=body["messages"]))
        problem = None
    except MistralCommonException as error:
        problem = str(error)
    print(json.dumps(problem), flush=True)
