version: 1
extends: default
tools:
  refund: {does: pays, idempotent: 12h}  # the bank pays only once for each key, so a retry needs no person
rules:
  - name: payment  # replaces the built-in rule, which asks about every payment
    ask: {does: pays}
    when: '!(tool == "refund" && args.currency == "USD" && args.amount >= 0 && args.amount <= 50)'
    message: Payments require approval, except for refunds of up to $50.
