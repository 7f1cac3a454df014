"""Runs the AWS CLI from a preloaded process, because its start would take most of a rollout's CPU time.

aws_cli.py serve SOCKET               with the CLI's Python; forks for each call
aws_cli.py call SOCKET ARGUMENT...    behaves like `aws ARGUMENT...`
"""

import json
import os
import socket
import sys


def serve(path):
    import functools
    import gc
    import socketserver

    from awscli.clidriver import create_clidriver
    from botocore import loaders

    class Call(socketserver.StreamRequestHandler):
        def handle(self):
            for number, descriptor in enumerate(socket.recv_fds(self.request, 1, 3)[1]):
                os.dup2(descriptor, number)
            arguments, environment = json.loads(self.rfile.readline())
            os.environ.update(environment)

            code = create_clidriver().main(arguments)
            sys.stdout.flush()
            self.wfile.write(str(code).encode())

    class Server(socketserver.ForkingMixIn, socketserver.UnixStreamServer):
        pass

    with Server(path, Call) as server:
        # All sessions share one loader, which caches the API models.
        sys.modules["botocore.session"].create_loader = functools.cache(loaders.create_loader)
        for service in ("ec2", "ssm"):
            create_clidriver().session.create_client(service, region_name=os.environ["AWS_REGION"])
        gc.disable()
        server.serve_forever()


def call(path, *arguments):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        socket.send_fds(connection, [b"\0"], [0, 1, 2])
        connection.sendall(json.dumps([arguments, dict(os.environ)]).encode() + b"\n")
        return int(connection.recv(8) or 255)


if __name__ == "__main__":
    sys.exit({"serve": serve, "call": call}[sys.argv[1]](*sys.argv[2:]))
