"""The router and the accelerator each work with Tornado's own counterpart, unchanged."""

import asyncio

from tornado import web
from tornado.httpclient import AsyncHTTPClient
from tornado.httpserver import HTTPServer
from tornado.netutil import bind_sockets
from tornado.routing import AnyMatches, Rule, RuleRouter

from impl.api.http.accelerator import accelerator
from impl.api.http.connection import Connection
from impl.api.native.inputs import BLOBS
from impl.api.tests.rig import serving

BODIES = (b"small", bytes(5_000_000))


def test_the_router_can_be_mounted_in_a_plain_tornado_server() -> None:
    async def main() -> None:
        async with serving("tornado") as rig:
            server = HTTPServer(RuleRouter([Rule(AnyMatches(), rig.router)]))
            server.add_sockets(sockets := bind_sockets(0, "127.0.0.1"))
            url = f"http://127.0.0.1:{sockets[0].getsockname()[1]}{BLOBS}a"
            for body in BODIES:
                await AsyncHTTPClient().fetch(url, method="PUT", body=body, expect_100_continue=True)
                assert (await AsyncHTTPClient().fetch(url)).body == body
            server.stop()
            await server.close_all_connections()

    asyncio.run(main())


def test_the_accelerator_serves_a_plain_tornado_application() -> None:
    class Echo(web.RequestHandler):
        def put(self) -> None:
            self.write(self.request.headers["X-Prefix"].encode() + self.request.body)

    async def main() -> None:
        server, loop = accelerator(web.Application([("/", Echo)])), asyncio.get_running_loop()
        async with (
            serving("httptools") as rig,
            await loop.create_server(lambda: Connection(rig.router, server), "127.0.0.1") as port,
        ):
            url = f"http://127.0.0.1:{port.sockets[0].getsockname()[1]}/"
            for body in BODIES:
                response = await AsyncHTTPClient().fetch(url, method="PUT", body=body, headers={"x-prefix": ">"})
                assert response.body == b">" + body

    asyncio.run(main())
