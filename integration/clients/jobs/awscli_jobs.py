"""A script that runs many `aws` commands in one process, because starting the CLI takes half a second.

Each line of input is a JSON list of arguments. For each, the script prints the line `[exit code, stdout, stderr]`.
"""

import io
import json
import sys
from contextlib import redirect_stderr, redirect_stdout

from awscli.clidriver import create_clidriver

if __name__ == "__main__":
    loader = create_clidriver().session.get_component("data_loader")
    for line in sys.stdin:
        driver = create_clidriver()
        driver.session.register_component("data_loader", loader)
        with redirect_stdout(io.StringIO()) as out, redirect_stderr(io.StringIO()) as err:
            try:
                code = driver.main(json.loads(line))
            except SystemExit as ended:
                code = ended.code
        print(json.dumps([code, out.getvalue(), err.getvalue()]), flush=True)
