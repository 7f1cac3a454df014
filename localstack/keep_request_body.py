"""Makes PutObject atomic in LocalStack 4.14.0, as it is in S3. Import it before the server starts.

LocalStack truncates an object and then reads the request body, which its web server discards when the client
disconnects. A client that is killed during PutObject leaves an empty object with the old length, and every later
GetObject of it hangs. This patch gives each request a private copy of its body.
"""

import io
from typing import Any

from rolo.serving import twisted as server  # type: ignore[import-not-found]

update_environment = server.update_wsgi_environment


def update_environment_with_body(environ: dict[str, Any], request: Any) -> None:
    update_environment(environ, request)
    environ["wsgi.input"] = io.BytesIO(request.content.read())


server.update_wsgi_environment = update_environment_with_body
