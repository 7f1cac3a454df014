"""Tests how long bridged and drained connections last, and how they end."""
