"""Runs the AWS CLI from a preloaded process, because its start would take most of a rollout's CPU time.

aws_cli.py serve SOCKET               with the CLI's Python; forks for each call
aws_cli.py serve-in-turn SOCKET       the same without forking, which is much cheaper, for one caller at a time
aws_cli.py call SOCKET ARGUMENT...    behaves like `aws ARGUMENT...`
"""

import contextlib
import json
import os
import socket
import sys


def serve(path, forks=True):
    import functools
    import gc
    import socketserver

    from awscli.clidriver import create_clidriver

    own_streams, own_environment = [os.dup(number) for number in range(3)], dict(os.environ)

    def use(streams, environment):
        for number, descriptor in enumerate(streams):
            os.dup2(descriptor, number)
        os.environ.clear()
        os.environ.update(own_environment | environment)

    @functools.cache
    def driver_for(_operation, _settings):
        """A driver builds its tables of commands only once, but also keeps its settings and an operation's handlers."""
        return create_clidriver()

    class Call(socketserver.StreamRequestHandler):
        def handle(self):
            streams = socket.recv_fds(self.request, 1, 3)[1]
            arguments, environment = json.loads(self.rfile.readline())
            use(streams, environment)
            try:
                settings = frozenset(item for item in environment.items() if item[0].startswith("AWS_"))
                operation = next((word for word in arguments if word.find("-") > 0), None)
                code = driver_for(operation, settings).main(arguments)
            except SystemExit as end:
                code = end.code
            finally:
                # If the caller has been killed, its output must not reach the next one.
                for stream in (sys.stdout, sys.stderr):
                    with contextlib.suppress(OSError):
                        stream.flush()
                sys.stdout, sys.stderr = (open(number, "w", closefd=False) for number in (1, 2))
                use(own_streams, {})
                for descriptor in streams:
                    os.close(descriptor)
            self.wfile.write(str(code).encode())

    class ForkingServer(socketserver.ForkingMixIn, socketserver.UnixStreamServer):
        pass

    with (ForkingServer if forks else socketserver.UnixStreamServer)(path, Call) as server:
        # All sessions share one loader, which caches the API models.
        module = sys.modules[type(create_clidriver().session).__module__]
        module.create_loader = functools.cache(module.create_loader)
        for service in ("ec2", "ssm"):
            create_clidriver().session.create_client(service, region_name=os.environ["AWS_REGION"])
        gc.freeze()
        if forks:
            gc.disable()
        server.serve_forever()


def call(path, *arguments):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        socket.send_fds(connection, [b"\0"], [0, 1, 2])
        connection.sendall(json.dumps([arguments, dict(os.environ)]).encode() + b"\n")
        return int(connection.recv(8) or 255)


if __name__ == "__main__":
    commands = {"serve": serve, "serve-in-turn": lambda path: serve(path, forks=False), "call": call}
    sys.exit(commands[sys.argv[1]](*sys.argv[2:]))
