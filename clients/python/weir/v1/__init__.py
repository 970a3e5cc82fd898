"""The messages and stubs of weir.v1."""

from .security_pb2 import *
from .security_pb2_grpc import *
from .transactions_pb2 import *
from .transactions_pb2_grpc import *
from .weir_pb2 import *
from .weir_pb2_grpc import *
