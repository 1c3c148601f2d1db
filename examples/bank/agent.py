"""Refunds an order through bank.py.

usage: python agent.py TICKET ORDER DOLLARS
"""

import json
import os
import sys
import urllib.error
import urllib.request

import bizra

BANK = os.environ.get("BANK", "http://127.0.0.1:8500")


@bizra.tool("pays")
def refund(order: str, amount: float, currency: str) -> str:
    request = {"order": order, "amount": amount, "currency": currency, "bundle": bizra.current_call().bundle()}
    with urllib.request.urlopen(BANK, json.dumps(request).encode(), timeout=10) as response:
        return str(response.read().decode())


ticket, order, amount = sys.argv[1:]
try:
    # Equal refunds in one conversation are one payment, however often they are retried.
    with bizra.session(ticket):
        print(refund(order, float(amount), "USD"))
except bizra.ApprovalRequired as pending:
    print(f"held by the rule {pending.rule}: bizra approve {pending.approval}")
except bizra.Denied as denied:
    sys.exit(f"denied: {denied}")
except urllib.error.HTTPError as error:
    sys.exit(f"the bank {error.read().decode()}")
