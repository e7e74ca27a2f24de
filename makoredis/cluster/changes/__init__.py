"""Changes that an operator makes to a running node.

* After a lost majority, `recovery_plan` chooses the replicas to continue from, and `recovery` is each survivor's part.
  `evidence` reads from a survivor's logs how far the lost replicas had come.
* `growth` lets a standalone node accept a second one.
* `own_address` changes the address that the node announces to clients.
"""
