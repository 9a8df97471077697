"""The types of the functions that the suite's fixtures return."""

from collections.abc import Callable

from ticketing_conformance.server_suite.raw import RawClient
from ticketing_conformance.server_suite.raw_v3 import RawV3Client
from ticketing_conformance.server_suite.servers import StartedServer

type Connect = Callable[..., RawClient]
type ConnectV3 = Callable[..., RawV3Client]
type StartServer = Callable[..., StartedServer]
