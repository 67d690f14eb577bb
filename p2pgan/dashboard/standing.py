"""The names of `inspect.standing`, for programs that import them from here."""

from p2pgan.inspect.standing import STATUSES as STATUSES
from p2pgan.inspect.standing import Standing as Standing
from p2pgan.inspect.standing import Status as Status
