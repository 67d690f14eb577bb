"""The simulators: `lockstep` (synchronous rounds) and `virtual` (the daemons' protocol in virtual
time). `parallel` spreads their work over processes."""
