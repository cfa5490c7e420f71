"""What `hbmgr setup`, `add`, `remove` and `drill` share: their plans, and the steps that run on each node."""
