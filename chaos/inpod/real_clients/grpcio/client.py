"""The grpcio client of chaos/clients. driver.py describes its input and output.

It uses asyncio, because the blocking API needs two polling threads for each open stream.

Usage: client.py CERTIFICATE HOST
"""

import asyncio
import contextlib
import json
import sys
import zlib
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import grpc

Command = dict[str, Any]
TEXT = ",".join(map(str, range(600_000))).encode()


def emit(**event: object) -> None:
    print(json.dumps(event), flush=True)


def connect(command: Command) -> grpc.aio.Channel:
    # A channel stands for a process of its own, so it must not share its connection with other channels.
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.ssl_target_name_override", sys.argv[2])]
    if command["keepalive"]:
        options.append(("grpc.keepalive_time_ms", command["keepalive"]))
    if command["transport"] == "h2":
        return grpc.aio.secure_channel(command["target"], grpc.ssl_channel_credentials(Path(sys.argv[1]).read_bytes()), options)
    return grpc.aio.insecure_channel(command["target"], options)


class Call:
    def __init__(self, channel: grpc.aio.Channel, command: Command) -> None:
        self.command = command
        self.released = asyncio.Event()
        self.queued: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.messages = 0
        self.digest = 0
        method = getattr(channel, command["shape"])("/test.Pod/Call")
        request = self.requests() if command["shape"].startswith("stream") else TEXT[:command["steps"][0]["amount"]]
        self.rpc = method(request, timeout=command["deadline"] / 1000 or None, metadata=[("test_plan-bin", command["plan"].encode())])

    async def requests(self) -> AsyncIterator[bytes]:
        while (message := await self.queued.get()) is not None:
            yield message

    async def replies(self) -> AsyncIterator[bytes]:
        with contextlib.suppress(grpc.RpcError, asyncio.CancelledError):
            if self.command["shape"].endswith("stream"):
                async for message in self.rpc:
                    yield message
            else:
                yield await self.rpc

    def record(self, message: bytes | None) -> None:
        if message is not None:
            self.messages += 1
            self.digest = zlib.crc32(message + b"\n", self.digest)

    async def run(self) -> None:
        replies = self.replies()
        for index, step in enumerate(self.command["steps"]):
            match step["action"]:
                case "send":
                    self.queued.put_nowait(TEXT[index:index + step["amount"]])
                case "close":
                    self.queued.put_nowait(None)
                case "read":
                    self.record(await anext(replies, None))
                case "sleep":
                    await asyncio.sleep(step["amount"] / 1000)
                case "hold":
                    emit(call=self.command["call"])
                    await self.released.wait()
                case "cancel":
                    self.rpc.cancel()
        async for message in replies:
            self.record(message)
        emit(call=self.command["call"], result=await self.result())

    async def result(self) -> dict[str, object]:
        trailers: dict[str, list[str]] = {}
        for name, value in await self.rpc.trailing_metadata() or ():
            trailers.setdefault(name, []).append(value.decode("latin-1") if isinstance(value, bytes) else value)
        return {"status": (await self.rpc.code()).value[0], "reason": await self.rpc.details(), "messages": self.messages,
                "digest": self.digest, "trailers": trailers, "is_past_deadline": self.rpc.time_remaining() == 0}


async def main() -> None:
    channels: dict[int, grpc.aio.Channel] = {}
    releases: dict[int, dict[int, asyncio.Event]] = {}
    lines = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    emit(ready=True)
    async with asyncio.TaskGroup() as tasks:
        async for line in lines:
            command = json.loads(line)
            connection = command["connection"]
            match command["do"]:
                case "connect":
                    channels[connection] = connect(command)
                    releases[connection] = {}
                case "start":
                    call = Call(channels[connection], command)
                    releases[connection][command["call"]] = call.released
                    tasks.create_task(call.run())
                case "release":
                    releases[connection][command["call"]].set()
                case "disconnect":
                    await channels.pop(connection).close()
                    del releases[connection]


asyncio.run(main())
