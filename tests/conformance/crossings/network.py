"""The servers of the cells, and the proxies through which an adapter reaches them."""

import asyncio
import contextlib
import socket
import struct


class Server:
    """A connection to a server that all cells share."""

    def __init__(self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.port, self._reader, self._writer = port, reader, writer
        self._turn = asyncio.Lock()

    @staticmethod
    async def connect(port: int) -> Server:
        return Server(port, *await asyncio.open_connection("127.0.0.1", port))

    async def ask(self, *commands: str) -> str:
        """Sends inline commands whose replies have one line each, and returns the last reply."""
        async with self._turn:
            self._writer.write("".join(f"{command}\r\n" for command in commands).encode())
            replies = [await self._reader.readline() for _ in commands]
        return replies[-1].decode().strip()

    async def left_ms(self, key: str) -> int:
        """Returns the time until a key expires, which is negative if there is none."""
        return int((await self.ask(f"PTTL {key}"))[1:])


class Proxy:
    """The path from one adapter to one server."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self._is_silent = False
        self._clients: set[asyncio.StreamWriter] = set()
        #: The connections that end at their next request, and whether they do so with a reset.
        self._doomed: dict[asyncio.StreamWriter, bool] = {}

    async def listen(self, stack: contextlib.AsyncExitStack) -> str:
        """Accepts connections until the stack is closed. Returns the URL."""
        listener = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        stack.callback(self.close_connections)
        stack.callback(listener.close)
        return f"redis://127.0.0.1:{listener.sockets[0].getsockname()[1]}"

    def silence(self) -> None:
        """Discards everything from now on."""
        self._is_silent = True

    def heal(self) -> None:
        """Ends a silence, and the connections that have lost data in it."""
        if self._is_silent:
            self._is_silent = False
            self.close_connections()

    def close_connections(self) -> None:
        for client in self._clients:
            client.close()

    def end_at_next_request(self, with_reset: bool) -> None:
        """Makes each present connection end instead of passing on its next request."""
        self._doomed = dict.fromkeys(self._clients, with_reset)

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        self._clients.add(client)
        replies, server = await asyncio.open_connection("127.0.0.1", self.server.port)
        await asyncio.gather(self._copy(requests, client, server), self._copy(replies, server, client))
        self._clients.discard(client)

    async def _copy(self, data: asyncio.StreamReader, source: asyncio.StreamWriter, target: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(source), contextlib.closing(target):
            while (chunk := await data.read(1 << 16)) and source not in self._doomed:
                if not self._is_silent:
                    target.write(chunk)
            if chunk and self._doomed[source]:
                source.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
