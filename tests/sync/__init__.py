"""System tests of `vipward sync`."""
