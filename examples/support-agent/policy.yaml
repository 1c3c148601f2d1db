version: 1
extends: default
rules:
  - name: payment  # replaces the built-in rule, which asks about every payment
    ask: {does: [send, write, delete], what: money}
    when: '!(tool == "refund" && args.currency == "USD" && args.amount >= 0 && args.amount <= 100)'
    message: Payments require approval, except for refunds of up to $100.

  - name: keep-customers
    deny: {tool: delete_customer}
    message: Hand this ticket to the privacy team.
