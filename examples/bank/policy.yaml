version: 4
extends: default
tools:
  refund: {does: pays}  # the region does not have to take the agent's word for it
rules:
  - name: payment  # replaces the built-in rule, which asks about every payment
    ask: {does: pays}
    when: '!(tool == "refund" && args.amount >= 0 && args.amount <= 50)'
    message: Payments require approval, except for refunds of up to 50.
